// Users who may read only some keys, and rights that change while the page is open.

import assert from 'node:assert/strict';
import { it } from 'node:test';

import { open } from './browser.js';
import { startNodes } from './servers.js';

export default () => {
  it('rights: an open page follows the start of authentication, a grant and a revocation', async test => {
    const [node] = await startNodes(1);
    for (const key of ['app/needle', 'team/needle']) await node.set(key, 'stored');
    const ui = await open(test, node, 'users');
    await ui.sees('Authentication is disabled');
    await node.secure();
    await node.grant('READ', 'app/', 'app0');
    await ui.signIn('alice');
    await ui.sees('May read prefix app/');

    await ui.visit('keys?word=needle');
    await ui.lists('.tree li a', ['app/needle']);
    await ui.type('Prefix or word', 'half typed');
    await node.grant('READ', 'team/', 'team0');
    await ui.lists('.tree li a', ['app/needle', 'team/needle']);
    assert.equal(await ui.role('textbox', 'Prefix or word').inputValue(), 'half typed');
    await ui.follow('team/needle');
    await ui.lists('.value', ['stored']);
    await node.call('POST', '/v3/auth/role/revoke', { role: 'app', key: btoa('team/'), range_end: btoa('team0') });
    await ui.lists('.tree li a, .value', ['app/needle']);
  });

  it('rights: a user with some ranges starts at them, and sees and undoes only their keys', async test => {
    const [node] = await startNodes(1);
    await node.secure();
    await node.grant('READWRITE', 'other/a', 'other/t');
    await node.grant('READWRITE', 'other/x/', 'other/x0');
    const keys = ['hidden', 'other/secret', 'other/unseen', 'other/x/1'];
    const { revision } = await node.call('POST', '/v1/txn', { then: keys.map(key => ({ put: { key, value: 'v' } })) });
    await node.set('hidden', 'again');
    const later = await node.set('other/x/2', 'v');
    const ui = await open(test, node, '');
    await ui.signIn('alice');
    await ui.lists('.tree li a', ['secret', 'x/']);
    await ui.sees('You see only what you may read: keys from other/a to other/t, prefix other/x/.');
    await ui.isAccessible();

    await ui.follow('Watch');
    await ui.follow('prefix other/x/');
    await ui.sees('watching');
    await node.call('DELETE', '/delete?key=other/x/2');
    await ui.lists('td a', ['other/x/2']);

    await ui.visit('keys?prefix=');
    await ui.lists('.tree li a', ['other/']);
    await ui.follow('Recent changes');
    await ui.lists('.disclosure', [later + 1, later, revision].map(each => `Revision ${each}`));
    await ui.sees(/2 created .* by root Undo other\/secret other\/x\/1$/, ui.role('article', `Revision ${revision}`));
    await ui.click(`Revision ${revision}`);
    await ui.lists('.change a', ['other/secret', 'other/x/1']);
    await ui.visit(`changes?since=${revision - 1}`);
    await ui.click('Undo all');
    await ui.sees(/deletes 2 keys.*only the keys that you may read and write/);
    await ui.confirm('Apply');
    await ui.sees('No key differs');
    assert.deepEqual((await node.call('GET', '/v1/kv')).kvs.map(({ key }) => key), ['hidden', 'other/unseen']);
    await ui.visit('changes?prefix=hidden');
    await ui.sees('You may not read any key with this prefix');
  });
};
