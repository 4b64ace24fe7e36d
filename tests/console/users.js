// Users, roles and tokens, and the own password.

import assert from 'node:assert/strict';
import { it } from 'node:test';

import { open } from './browser.js';
import { eventually, startNodes } from './servers.js';

/** @import { Node } from './servers.js' */

const MARKUP = '<img src=x onerror=alert(1)>';

/**
 * @param {Node} node
 * @param {string} name
 * @param {string} password
 * @returns {Promise<string>}
 */
const logIn = async (node, name, password) => (await node.call('POST', '/v3/auth/authenticate', { name, password })).token;

/**
 * @param {Node} node
 * @param {string} token
 */
const isValid = async (node, token) =>
  (await fetch(`${node.url}/v1/whoami`, { headers: { Authorization: `Bearer ${token}` } })).ok;

/** Starts a node with the users root and alice, whose passwords are their names. Its calls have a token of root. */
async function securedNode() {
  const [node] = await startNodes(1);
  await node.secure();
  await node.grant('READWRITE', 'app/', 'app0');
  await node.grant('WRITE', 'drop');
  return node;
}

/**
 * @param {import('node:test').TestContext} test
 * @param {Node} node
 * @param {string} user
 */
async function signedIn(test, node, user) {
  const ui = await open(test, node, 'users');
  await ui.signIn(user);
  /** @type {(password: string, again?: string) => Promise<void>} */
  const enterNew = async (password, again = password) => {
    await ui.page.getByLabel('New password').fill(password);
    await ui.page.getByLabel('The same again').fill(again);
  };
  /** @type {(action: string, text: string | RegExp) => Promise<void>} */
  const isStopped = async (action, text) => {
    await ui.dialog.getByRole('button', { name: action, exact: true }).click();
    await ui.sees(text, ui.dialog.getByRole('alert'));
  };
  return Object.assign(ui, { enterNew, isStopped });
}

export default () => {
  it('an administrator manages users and tokens, and is warned of a lockout', async test => {
    const node = await securedNode();
    const ui = await signedIn(test, node, 'root');
    await ui.click('Add user');
    await ui.type('Name', 'alice');
    await ui.enterNew('one', 'other');
    await ui.isStopped('Add', 'The two passwords differ');
    await ui.enterNew('one');
    await ui.isStopped('Add', 'User name already exists');
    await ui.type('Name', ' ');
    await ui.isStopped('Add', 'begins or ends with a space');
    await ui.type('Name', MARKUP);
    await ui.choose('Login', 'Only tokens or a certificate');
    await ui.choose('Role', 'app');
    await ui.confirm('Add');
    await ui.sees(`${MARKUP} app Revoke no password`);
    assert.equal(await ui.role('button', 'Delete: root').count(), 0);
    await ui.click(`Set password: ${MARKUP}`);
    await ui.enterNew('first');
    await ui.confirm('Set password');
    await logIn(node, MARKUP, 'first');
    await ui.click(`Grant role: ${MARKUP}`);
    await ui.choose('Role', 'root');
    await ui.confirm('Grant');
    await ui.click(`Revoke app from ${MARKUP}`);
    await ui.confirm('Revoke');
    await ui.sees(`${MARKUP} root Revoke password`);
    await ui.isAccessible();
    await ui.fitsPhone();
    await ui.click(`Delete: ${MARKUP}`);
    await ui.confirm('Delete');
    await ui.lists('td strong', ['alice', 'root']);
    assert.notEqual(await ui.page.evaluate(() => document.activeElement.localName), 'body');

    await ui.click('Set password: root');
    await ui.enterNew('changed');
    await ui.confirm('Set password');
    node.headers = { Authorization: `Bearer ${await logIn(node, 'root', 'changed')}` };
    await ui.click('Set password: root');
    await ui.choose('Login', 'Only tokens or a certificate');
    await ui.isStopped('Set password', 'After this change no administrator has a password or a token');
    await ui.click('Cancel');

    await ui.follow('Tokens');
    await ui.click('Issue token');
    await ui.choose('User', 'root');
    await ui.type('Name', MARKUP);
    await ui.click('Issue');
    const secret = await ui.dialog.locator('.command').innerText();
    await ui.page.keyboard.press('Escape');
    await ui.sees('cannot be shown again', ui.dialog);
    await ui.goBackInVain();
    await ui.confirm('Done');
    await ui.sees(/onerror=alert\(1\)> root \S+ \S+ UTC \S+ \S+ UTC/);
    const kept = await ui.page.evaluate(() => document.body.innerHTML + JSON.stringify([sessionStorage, localStorage]));
    assert.ok((await isValid(node, secret)) && !kept.includes(secret));
    await ui.fitsPhone();

    await node.call('POST', '/v3/auth/user/grant', { user: 'alice', role: 'root' });
    await node.call('POST', '/v1/users/password', { user: 'root', password: null });
    await ui.page.evaluate(token => sessionStorage.setItem('raftkv-token', token), secret);
    node.headers = { Authorization: `Bearer ${secret}` };
    await ui.visit('users?name=ali');
    await ui.lists('td strong', ['alice']);
    for (const [opener, action] of [['Delete: alice', 'Delete'], ['Revoke root from alice', 'Revoke']]) {
      await ui.click(opener);
      await ui.isStopped(action, /From \S+ \S+ UTC on, when the last token expires/);
      await ui.click('Cancel');
    }
    await ui.follow('Tokens');
    await ui.click(`Revoke ${MARKUP} of root`);
    await node.call('POST', '/v3/auth/user/delete', { name: 'alice' });
    await ui.isStopped('Revoke', 'After this change no administrator');
    assert.ok(await isValid(node, secret));
    await ui.click('Revoke anyway');
    await ui.role('dialog', 'Sign in').waitFor();
    assert.ok(!(await isValid(node, secret)));
  });

  it('a role gets permissions with the cautions of kvctl, also without authentication', async test => {
    const [node] = await startNodes(1);
    const ui = await open(test, node, 'users');
    await ui.sees(/Authentication is disabled.*kvctl auth setup.*There are no users/);
    await ui.follow('Roles');
    await ui.click('Add role');
    await ui.type('Name', MARKUP);
    await ui.confirm('Add');
    await ui.click(`Grant permission: ${MARKUP}`);
    for (const [form, label, typed, caution] of [
      ['A prefix', 'Prefix', '', 'This permits all keys.'],
      ['A prefix', 'Prefix', 'app/*', 'only the prefix app/*: * is no wildcard'],
      ['A prefix', 'Prefix', 'a/,b/', 'a comma separates nothing'],
      ['A prefix', 'Prefix', 'team1', 'also permits keys such as team12/secret. For only the folder, enter team1/.'],
      ['A prefix', 'Prefix', 'café', 'also permits keys such as café2/secret'],
      ['A prefix', 'Prefix', 'team/ ', '"team/\\x20" begins or ends with a space'],
      ['One key', 'Key', 'app/', 'the keys below it need a prefix'],
    ]) {
      await ui.choose('Keys', form);
      await ui.type(label, typed);
      await ui.click('Grant');
      await ui.sees(caution, ui.dialog.getByRole('alert'));
    }
    await ui.confirm('Grant anyway');
    /** @type {[string, string, Record<string, string>][]} */
    const grants = [
      ['Read and write', 'A prefix', { Prefix: 'ä\\xff/' }],
      ['Write', 'A range', { From: 'b', 'To, excluded': 'd' }],
      ['Read', 'All keys', {}],
    ];
    for (const [access, form, fields] of grants) {
      await ui.click(`Grant permission: ${MARKUP}`);
      await ui.choose('Access', access);
      await ui.choose('Keys', form);
      for (const [label, text] of Object.entries(fields)) await ui.type(label, text);
      await ui.confirm('Grant');
    }
    await ui.lists('.grant .mono', ['all keys', 'key app/', 'keys from b to d', 'prefix ä\\xff/']);
    assert.deepEqual((await node.call('GET', '/v1/roles')).roles[0].permissions, [
      { read: true, write: false, key: '\0', range_end: '\0' },
      { read: true, write: false, key: 'app/', range_end: '' },
      { read: false, write: true, key: 'b', range_end: 'd' },
      { read: true, write: true, key_base64: btoa('\xc3\xa4\xff/'), range_end_base64: btoa('\xc3\xa4\xff0') },
    ]);
    await ui.isAccessible();
    await ui.fitsPhone();
    // etcd's clients can write one key as a range.
    await node.call('POST', '/v3/auth/role/grant', { name: MARKUP, perm: { key: btoa('k'), range_end: btoa('k\0') } });
    for (const keys of ['all keys', 'key k']) {
      await ui.click(`Revoke ${keys} from ${MARKUP}`);
      await ui.confirm('Revoke');
    }
    await ui.lists('.grant .mono', ['key app/', 'keys from b to d', 'prefix ä\\xff/']);
    await ui.click(`Delete: ${MARKUP}`);
    await ui.sees('takes the role from 0 users');
    await ui.confirm('Delete');
    await ui.lists('td strong', ['root']);
  });

  it('a hidden page renews its login, also after a reload, and signing out ends it', async test => {
    const node = await securedNode();
    const ui = await signedIn(test, node, 'alice');
    const stored = () => ui.page.evaluate(() => ({ ...sessionStorage }));
    /** @param {() => Promise<unknown>} cause */
    async function renewedBy(cause) {
      const [answer] = await Promise.all([ui.page.waitForResponse('**/v1/login/renew'), cause()]);
      const { token } = await answer.json();
      await eventually(async () => assert.deepEqual(await stored(), { 'raftkv-token': token }));
      return token;
    }
    await ui.page.clock.install();
    await renewedBy(() => ui.page.reload());
    await ui.sees('alice Sign out');
    await ui.page.evaluate(() => Object.defineProperty(document, 'hidden', { value: true }));
    await ui.page.route('**/v1/login/renew', (/** @type {any} */ route) =>
      route.continue({ postData: { ...route.request().postDataJSON(), ttl_seconds: 3 } }));
    const copy = await renewedBy(() => ui.page.clock.fastForward(60_000));
    assert.ok(await isValid(node, copy));
    await ui.click('Sign out');
    await ui.role('dialog', 'Sign in').waitFor();
    assert.deepEqual(await stored(), {});
    await eventually(async () => assert.ok(!(await isValid(node, copy))));
  });

  it('the next user sees nothing of the previous one, nor does one who cancels the sign-in', async test => {
    const node = await securedNode();
    await node.set('payroll', 'top secret');
    await node.call('POST', '/v3/auth/user/add', { name: 'boss', password: 'boss' });
    await node.call('POST', '/v3/auth/user/grant', { user: 'boss', role: 'root' });
    for (const next of ['alice', null]) {
      const ui = await signedIn(test, node, 'boss');
      await ui.visit('keys?key=payroll');
      await ui.click('Edit');
      await ui.type('Value', 'top secret draft');
      await node.call('POST', '/v1/users/password', { user: 'boss', password: 'boss' });
      await ui.role('dialog', 'Sign in').waitFor();
      assert.doesNotMatch(await ui.page.content(), /top secret|payroll/);
      if (next) {
        await ui.type('User', next);
        await ui.page.getByLabel('Password or token').fill(next);
      }
      await Promise.all([ui.page.waitForEvent('load'), ui.page.keyboard.press(next ? 'Enter' : 'Escape')]);
      await ui.sees(next ?? 'Sign in', ui.page.locator('#account'));
      assert.doesNotMatch(ui.page.url() + (await ui.page.content()), /top secret|payroll|<textarea/);
    }
  });

  it('a user sees the own rights, changes the own password, and stays signed in', async test => {
    const node = await securedNode();
    const other = await logIn(node, 'alice', 'alice');
    const ui = await signedIn(test, node, 'alice');
    await ui.sees(/Roles app May read prefix app\/ May write prefix app\/ key drop .* managed by administrators/);
    assert.equal(await ui.role('button', 'Add user').count(), 0);
    await ui.click('Change password: alice');
    await ui.page.getByLabel('Current password').fill('wrong');
    await ui.enterNew('new');
    await ui.isStopped('Change', 'The current password is wrong');
    await ui.isAccessible();
    await ui.page.getByLabel('Current password').fill('alice');
    // The first read after the change still has the ended token, and is answered before the new login.
    const token = await ui.page.evaluate(() => sessionStorage.getItem('raftkv-token'));
    await ui.page.route('**/v1/password', async (/** @type {any} */ route) => {
      const response = await route.fetch();
      const refused = ui.page.waitForResponse((/** @type {any} */ answer) => answer.status() === 401);
      await ui.page.evaluate(`import('./api.js').then(api => { window.read = api.get('v1/whoami'); })`);
      await refused;
      await route.fulfill({ response });
    });
    await ui.confirm('Change');
    assert.equal((await ui.page.evaluate('window.read')).name, 'alice');
    assert.deepEqual([await isValid(node, other), await isValid(node, token)], [false, false]);
    await logIn(node, 'alice', 'new');

    const { id } = await node.call('POST', '/v1/leases', { ttl_seconds: 3600 });
    for (const key of ['app/a', 'drop', 'secret']) await node.set(key, '', { lease: id });
    await ui.visit(`leases?id=${id}`);
    await ui.sees(/Keys 3 app\/a and 2 more keys$/, ui.page.locator('main'));
    await ui.visit('keys?key=%60secret%60');
    const refusal = ui.role('region', 'Selected key').getByRole('alert');
    await ui.sees(/^alice may not read [^`]*"`secret`"; kvctl whoami shows [^`]*$/, refusal);
  });
};
