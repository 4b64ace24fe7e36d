// What a dialog does while its request is under way, when the answer is lost, and when the page is left.

import assert from 'node:assert/strict';
import { it } from 'node:test';

import { open } from './browser.js';
import { sharedNode } from './servers.js';

/**
 * Lets the next request reach the node, and drops its answer.
 * @param {any} page
 * @param {string} pattern
 */
const loseAnswer = (page, pattern) => page.route(pattern, async route => {
  await route.fetch();
  await route.abort();
}, { times: 1 });

export default () => {
  it('dialogs: Back closes the editor only while nothing is edited', async test => {
    const node = await sharedNode();
    await node.set('back/key', 'old');
    const ui = await open(test, node, 'keys?prefix=back/');
    await ui.follow('key');
    await ui.click('Edit');
    await ui.page.goBack();
    await ui.lists('dialog, .value', []);
    await ui.follow('key');
    await ui.click('Edit');
    await ui.type('Value', 'new');
    await ui.goBackInVain();
    await ui.sees('Your input is not saved');
    await ui.confirm('Save');
    await ui.lists('.value', ['new']);
  });

  it('dialogs: a request that is under way locks the fields, cannot be cancelled, and shows its refusal', async test => {
    const node = await sharedNode();
    await node.set('slow', 'taken');
    const ui = await open(test, node, 'cluster');
    await ui.follow('Keys');
    await ui.click('New key');
    await ui.type('Key', 'slow');
    const held = new Promise(resolve => ui.page.route('**/set', resolve));
    await ui.click('Create');
    const request = await held;
    const controls = [ui.role('textbox', 'Value'), ui.role('combobox', 'Lifetime')];
    const editable = () => Promise.all([...controls.map(each => each.isEditable()), ui.role('button', 'Cancel').isEnabled()]);
    assert.deepEqual(await editable(), [false, false, false]);
    await ui.page.keyboard.press('Escape');
    await ui.sees('cannot be cancelled');
    await ui.goBackInVain();
    await request.continue();
    await ui.sees('This key exists already');
    assert.deepEqual(await editable(), [true, true, true]);
  });

  it('dialogs: a save and a deletion whose answers were lost are repeated with their first result', async test => {
    const node = await sharedNode();
    await node.set('lost/key', 'old');
    const ui = await open(test, node, 'keys?prefix=lost/&key=lost/key');
    await ui.click('Edit');
    await ui.type('Value', 'new');
    await loseAnswer(ui.page, '**/set');
    await ui.click('Save');
    await ui.sees(/may or may not have been applied.*Press "Save" again/);
    assert.equal(await ui.role('textbox', 'Value').isEditable(), false);
    await ui.page.route('**/set', route => route.fulfill({ status: 503, json: { code: 'no_leader', error: 'no leader' } }), { times: 1 });
    await ui.click('Save');
    await ui.sees(/No leader.*Press "Save" again/);
    await ui.confirm('Save');
    await ui.sees(/Version 2 .*Saved lost\/key/);

    await ui.click('Delete folder');
    await ui.sees('This deletes 1 key');
    await loseAnswer(ui.page, '**/v1/txn');
    await ui.click('Delete 1 key');
    await ui.sees('may or may not have been applied');
    await ui.confirm('Delete 1 key');
    await ui.sees('Deleted 1 key in lost/');
  });

  it('dialogs: a conflict shows a change at the end of a long line', async test => {
    const node = await sharedNode();
    const line = 'é'.repeat(4900);
    await node.set('long', `a${line} before`);
    const ui = await open(test, node, 'keys?prefix=long&key=long');
    await ui.click('Edit');
    await node.set('long', `a${line} after`);
    await ui.click('Save');
    await ui.sees(/^é+ before$/, ui.dialog.locator('del'));
    await ui.sees(/^é+ after$/, ui.dialog.locator('ins'));
  });
};
