// The tree of keys, values and the editor.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { it } from 'node:test';

import { open } from './browser.js';
import { sharedNode, startNodes } from './servers.js';

export default () => {
  it('100,000 keys need only a few small requests', async test => {
    const [node] = await startNodes(1);
    const name = at => String(at).padStart(6, '0');
    const names = (first, length) => Array.from({ length }, (_, at) => name(first + at));
    await node.setAll(100_000, at => `many/${name(at)}`);
    await node.set('many0', '');
    const ui = await open(test, node, 'cluster');
    await ui.sees('healthy');
    const listings = [];
    ui.page.on('request', request => request.url().includes('/v1/kv') && listings.push(request.url()));
    await ui.follow('Keys');
    await ui.lists('.tree li a', ['many/', 'many0']);
    await ui.follow('many/');
    await ui.lists('.tree li a', names(0, 100));
    await ui.follow('Next page');
    await ui.lists('.tree li a', names(100, 100));
    await ui.click('Size');
    await ui.sees('100,000 keys · 1 MiB; the largest 100 of 100,000 entries');
    await ui.click('Name');
    await ui.lists('.tree [aria-pressed=true]', ['Name']);
    await ui.type('Prefix or word', 'many/09999');
    await ui.click('Search');
    await ui.lists('.tree li a', names(99_990, 10));
    assert.ok(listings.length <= 8 && listings.every(url => /limit=\d{1,3}&/.test(url)), listings.join('\n'));
  });

  it('the search finds a word anywhere in a key', async test => {
    const [node] = await startNodes(1);
    const name = at => `filler/${String(at).padStart(5, '0')}`;
    await node.setAll(6000, name);
    for (const key of ['app/Größe/max', 'größen', 'z/y/größe', 'two words']) await node.set(key, key);
    const ui = await open(test, node, 'keys');
    await ui.type('Prefix or word', 'RÖßE');
    await ui.click('Search');
    await ui.lists('.tree li a', ['app/Größe/max', 'größen', 'z/y/größe']);
    await ui.follow('z/y/größe');
    await ui.lists('.value', ['z/y/größe']);
    await ui.isAccessible();
    await ui.page.setViewportSize({ width: 390, height: 800 });
    assert.ok(await ui.page.evaluate(() => document.body.scrollWidth <= innerWidth));
    await ui.type('Prefix or word', 'fill');
    await ui.click('Find anywhere in keys');
    await ui.follow('Next page');
    await ui.lists('.tree li a', Array.from({ length: 100 }, (_, at) => name(100 + at)));
    await ui.type('Prefix or word', ' word');
    await ui.click('Search');
    await ui.lists('.tree li a', ['two words']);
    await ui.type('Prefix or word', 'absent');
    await ui.click('Search');
    await ui.sees('No key contains this text');
  });

  it('a key is created, shown in each format, edited and deleted', async test => {
    const node = await sharedNode();
    const ui = await open(test, node, 'keys?prefix=edit/');
    await ui.click('New key');
    await ui.type('Key', 'edit/é');
    await ui.type('Value', '{"id":9007199254740993');
    await ui.choose('Format', 'JSON');
    await ui.choose('Lifetime', 'Time to live');
    await ui.role('spinbutton', 'Seconds').fill('36000');
    await ui.click('Create');
    await ui.sees('not valid JSON at line 1, column 23');
    await ui.type('Value', '{"a":[{}],\n "b":[1,]}');
    await ui.click('Create');
    await ui.sees('not valid JSON at line 2, column 9');
    await ui.type('Value', '{"id":9007199254740993}');
    await ui.confirm('Create');
    await ui.lists('.value', ['{\n  "id": 9007199254740993\n}']);
    await ui.click('Text');
    await ui.lists('.value', ['{"id":9007199254740993}']);
    await ui.click('Hex');
    await ui.sees('000000 7b 22 69 64');

    await ui.click('Edit');
    await ui.choose('Format', 'Hex');
    await ui.type('Value', '61 0d 0a');
    await ui.confirm('Save');
    await ui.sees('Version 2 Expires in 10 h');
    const { id } = await node.call('POST', '/v1/leases', { ttl_seconds: 72_000 });
    await ui.click('Edit');
    await ui.choose('Lifetime', 'Lease');
    await ui.type('Lease id', id);
    await ui.confirm('Save');
    await ui.sees(`Expires in 20 h Lease ${id}`);
    assert.equal(await node.value('edit/é'), 'a\r\n');

    await ui.click('Delete');
    await ui.sees('This cannot be undone, because the key has a lease');
    await ui.confirm('Delete');
    await ui.sees('This key does not exist');
    assert.equal(await node.value('edit/é'), undefined);
  });

  it('the editor fills the window and keeps line ends', async test => {
    const node = await sharedNode();
    await node.set('ends', 'a=1\r\nb=2\r\n');
    const ui = await open(test, node, 'keys?prefix=ends&key=ends');
    const area = ui.role('textbox', 'Value');
    await ui.lists('.value', ['a=1\nb=2\n']);
    await ui.sees('Line ends CRLF');
    await ui.click('Edit');
    for (const viewport of [{ width: 390, height: 800 }, { width: 1280, height: 900 }]) {
      await ui.page.setViewportSize(viewport);
      const { width, height } = await area.boundingBox();
      assert.ok(width > 0.85 * viewport.width && height > 0.5 * viewport.height, `${width} x ${height}`);
    }
    await area.press('Control+End');
    await area.pressSequentially('c=3\n');
    await ui.confirm('Save');
    assert.equal(await node.value('ends'), 'a=1\r\nb=2\r\nc=3\r\n');

    await ui.sees('Version 2');
    await ui.click('Edit');
    await ui.choose('Line ends', 'LF');
    await ui.confirm('Save');
    assert.equal(await node.value('ends'), 'a=1\nb=2\nc=3\n');
    await ui.sees('a=1\\x0d', ui.role('region', 'History'));

    await node.set('ends', 'a\r\nb\n');
    await ui.sees('Version 4');
    await ui.click('Edit');
    assert.equal(await area.inputValue(), '61 0d 0a 62 0a');
  });

  it('a conflict is shown and overwrites nothing unasked', async test => {
    const node = await sharedNode();
    await node.set('conflict', 'base');
    const ui = await open(test, node, 'keys?prefix=conflict&key=conflict');
    await ui.click('Edit');
    await ui.type('Value', 'mine');
    const revision = await node.set('conflict', 'theirs');
    await ui.lists('.value', ['theirs']);
    await ui.click('Save');
    await ui.sees(`Not saved. The key was changed at revision ${revision}`);
    await ui.lists('dialog del, dialog ins', ['base', 'theirs']);
    assert.equal(await node.value('conflict'), 'theirs');
    await ui.isAccessible();
    await ui.confirm('Overwrite');
    await ui.lists('.value', ['mine']);

    await ui.click('Delete');
    await node.set('conflict', 'newer');
    await ui.dialog.getByRole('button', { name: 'Delete' }).click();
    await ui.sees('Not deleted');
    await ui.confirm('Cancel');
    await ui.click('New key');
    await ui.type('Key', 'conflict');
    await ui.click('Create');
    await ui.sees('exists already');
    assert.equal(await node.value('conflict'), 'newer');
  });

  it('Escape closes the editor only while nothing is edited', async test => {
    const node = await sharedNode();
    await node.set('escape', 'old');
    const ui = await open(test, node, 'keys?prefix=escape&key=escape');
    await ui.click('Edit');
    await ui.page.keyboard.press('Escape');
    await ui.lists('dialog', []);
    await ui.click('Edit');
    await ui.type('Value', 'new');
    for (let times = 0; times < 3; times++) await ui.page.keyboard.press('Escape');
    await ui.sees('Your input is not saved');
    await ui.confirm('Save');
    assert.equal(await node.value('escape'), 'new');
  });

  it('a key that ended during the edit needs a new lifetime', async test => {
    const node = await sharedNode();
    await node.set('ended', 'old', { ttl_seconds: 3600 });
    const ui = await open(test, node, 'keys?prefix=ended&key=ended');
    await ui.click('Edit');
    await node.call('DELETE', '/delete?key=ended');
    await ui.click('Save');
    await ui.click('Create again');
    await ui.choose('Lifetime', 'Time to live');
    await ui.role('spinbutton', 'Seconds').fill('36000');
    await ui.confirm('Create again');
    await ui.sees(/Version 1 Expires in 10 h.*time to live: 10 h left/);
  });

  it('joiners are escaped only where they are invisible', async test => {
    const node = await sharedNode();
    const joined = '\u0645\u06cc\u200c\u0631\u0648\u0645 \u{1f469}\u{1f3fd}\u200d\u{1f4bb}';
    await node.set('joiners', `${joined} a\u200db`);
    const ui = await open(test, node, 'keys?prefix=joiners&key=joiners');
    await ui.lists('.value', [`${joined} a\\xe2\\x80\\x8db`]);
  });

  it('markup in keys and values is text in each view', async test => {
    const node = await sharedNode();
    const markup = '"><img src=x onerror=alert(1)><script>alert(2)';
    const key = `markup/${markup}`;
    const ui = await open(test, node, 'live?prefix=markup/');
    await ui.sees('watching');
    const revision = await node.set(key, markup);
    await node.lock(key, markup);
    const encoded = encodeURIComponent(key);
    for (const view of [null, `keys?prefix=markup/&key=${encoded}`, `changes?prefix=markup/&since=${revision - 1}`,
      `locks?name=${encoded}`]) {
      if (view) await ui.visit(view);
      await ui.sees(key);
      await ui.sees(` ${markup}`);
      assert.equal(await ui.page.locator('main img, main script').count(), 0);
    }
    assert.deepEqual(ui.faults, []);
    await assert.rejects(ui.page.evaluate(() => (document.body.innerHTML = '<b>')), /TrustedHTML/);
    ui.page.removeAllListeners('console');
    ui.faults.length = 0;
  });

  it('keys of any bytes are distinguishable and editable', async test => {
    const node = await sharedNode();
    const keys = new Map([
      ['\\x00\\x0a', 'odd/\0\n'],
      ['%41+?&=#\\x20', 'odd/%41+?&=# '],
      ['..', 'odd/..'],
      ['\\\\xff', 'odd/\\xff'],
      ['x'.repeat(4092), `odd/${'x'.repeat(4092)}`],
      ['\\xe2\\x80\\xaetxt', 'odd/\u202etxt'],
      ['\\xff', Buffer.from('odd/\xff', 'latin1')],
    ]);
    for (const key of keys.values()) await node.set(key, 'old');
    const ui = await open(test, node, 'keys?prefix=odd/');
    await ui.lists('.tree li a', [...keys.keys()]);
    for (const [shown, key] of keys) {
      await ui.role('list', 'Keys').getByRole('link', { name: shown, exact: true }).click();
      await ui.click('Edit');
      await ui.type('Value', 'new');
      await ui.confirm('Save');
      await ui.lists('.value', ['new']);
      assert.equal(await node.value(key), 'new');
      assert.ok(await ui.page.evaluate(() => document.body.scrollWidth <= innerWidth));
    }
    await ui.type('Prefix or word', 'odd/\\xff');
    await ui.click('Search');
    await ui.lists('.tree li a', ['\\xff']);
  });

  it('a value of 2 MiB is shown in part and downloaded whole', async test => {
    const node = await sharedNode();
    const value = Buffer.alloc(2 << 20, '00ff3c', 'hex');
    await node.set('large', value);
    const ui = await open(test, node, 'keys?prefix=large&key=large');
    await ui.sees('The first 64 KiB of 2 MiB');
    const [download] = await Promise.all([ui.page.waitForEvent('download'), ui.click('Download')]);
    assert.ok(readFileSync(await download.path()).equals(value));
    await ui.click('Compare 2 MiB');
    await ui.click('and 130,872 more lines');
    await ui.sees('and 130,672 more lines');
  });

  it('the keyboard is enough, in both themes and on a narrow screen', async test => {
    const node = await sharedNode();
    await node.setAll(2, at => `keyboard/${at}`, '{"a":["b",1]}');
    const options = { colorScheme: 'dark', viewport: { width: 380, height: 800 } };
    const ui = await open(test, node, 'keys?prefix=keyboard/', options);
    const { keyboard } = ui.page;
    async function tabTo(text) {
      for (let steps = 0; (await ui.page.evaluate(() => document.activeElement.textContent)) !== text; steps++) {
        assert.ok(steps < 30, `${text} is not reachable`);
        await keyboard.press('Tab');
      }
    }
    await ui.lists('.tree li a', ['0', '1']);
    await tabTo('0');
    await keyboard.press('ArrowDown');
    await keyboard.press('Enter');
    await ui.sees('Version 1');
    await tabTo('Edit');
    await keyboard.press('Enter');
    await keyboard.press('Control+A');
    await keyboard.insertText('{"a":["b",2]}');
    await tabTo('Save');
    await keyboard.press('Enter');
    await ui.sees(/Version 2.*changed/);
    assert.equal(await node.value('keyboard/1'), '{"a":["b",2]}');
    assert.ok(await ui.page.evaluate(() => document.body.scrollWidth <= innerWidth));

    const background = () => ui.page.evaluate(() => getComputedStyle(document.body).backgroundColor);
    const dark = await background();
    await ui.isAccessible();
    await ui.click('Theme: auto');
    assert.equal(await background(), dark);
    await ui.click('Theme: dark');
    assert.notEqual(await background(), dark);
    await ui.isAccessible();
  });
};
