// A page in Chromium. Tests find elements by role and label, as a screen reader does.

import assert from 'node:assert/strict';
import { createRequire } from 'node:module';
import { fileURLToPath } from 'node:url';

import { PATIENCE_MS, eventually } from './servers.js';

const require = createRequire(new URL('../../target/console/', import.meta.url));
const SOURCE = new URL('../../server/console/', import.meta.url);

export const browser = await require('playwright-core').chromium.launch({
  executablePath: process.env.CHROMIUM,
  args: ['--disable-gpu', '--disable-quic', '--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1'],
});

class Console {
  /** Uncaught errors, violations of the policy, and message boxes. */
  faults = [];

  constructor(page, node) {
    Object.assign(this, { page, node, dialog: page.getByRole('dialog').last() });
    page.setDefaultTimeout(PATIENCE_MS);
    page.on('pageerror', error => this.faults.push(error.stack));
    page.on('dialog', dialog => this.faults.push(dialog.message()) && dialog.dismiss());
    page.on('console', message => {
      const text = message.text();
      if (message.type() === 'error' && !text.startsWith('Failed to load resource')) this.faults.push(text);
    });
  }

  visit = view => this.page.goto(`${this.node.url}/ui/#/${view}`);
  role = (role, name) => this.page.getByRole(role, { name, exact: true });
  click = name => this.role('button', name).click();
  follow = name => this.role('link', name).click();
  type = (name, text) => this.role('textbox', name).fill(text);
  choose = (name, label) => this.role('combobox', name).selectOption({ label });

  /** Submits the dialog and waits until it is closed. */
  async confirm(name) {
    await this.dialog.getByRole('button', { name, exact: true }).click();
    await eventually(async () => assert.deepEqual(await this.dialog.allInnerTexts(), []));
  }

  async signIn(user, password = user) {
    await this.type('User', user);
    await this.page.getByLabel('Password or token').fill(password);
    await this.confirm('Sign in');
  }

  /** Presses the browser's Back, and waits until the page has returned to its address. */
  goBackInVain() {
    return this.page.evaluate(async () => {
      const address = location.href;
      history.back();
      await new Promise(resolve => addEventListener('hashchange', resolve, { once: true }));
      if (location.href !== address) throw new Error(`the page has gone to ${location.href}`);
    });
  }

  /** Waits for a text or pattern. Any white space counts as one space. */
  sees(expected, within = this.page.locator('body')) {
    return eventually(async () => {
      const text = (await within.innerText()).replace(/\s+/g, ' ');
      const isFound = expected instanceof RegExp ? expected.test(text) : text.includes(expected);
      assert.ok(isFound, `${expected} is not in: ${text.slice(0, 3000)} ${this.faults}`);
    });
  }

  /** Waits until the selected elements have exactly these texts. */
  lists(selector, texts) {
    return eventually(async () => assert.deepEqual(await this.page.locator(selector).allTextContents(), texts));
  }

  /** Checks that neither the page nor a table needs to be scrolled sideways on a screen of 390 px. */
  async fitsPhone() {
    const before = this.page.viewportSize();
    await this.page.locator('td').first().waitFor();
    await this.page.setViewportSize({ width: 390, height: 800 });
    const wide = await this.page.evaluate(() => [...document.querySelectorAll('html, nav, dialog, .scroll')]
      .filter(element => element.scrollWidth > element.clientWidth).map(element => element.outerHTML.slice(0, 100)));
    await this.page.setViewportSize(before);
    assert.deepEqual(wide, []);
  }

  /** Checks the rules of axe, which include WCAG AA. */
  async isAccessible() {
    if (!(await this.page.evaluate(() => 'axe' in window))) await this.page.evaluate(require('axe-core').source);
    const found = await this.page.evaluate(async () => {
      const { violations } = await axe.run({ preload: false, resultTypes: ['violations'] });
      return violations.map(({ id, nodes }) => `${id}: ${nodes[0].html} ${nodes[0].failureSummary}`);
    });
    assert.deepEqual(found, []);
  }
}

/** Opens a view in a new profile. The test, if there is one, fails on faults of the page. */
export async function open(test, node, view, options) {
  const page = await browser.newPage(options);
  const ui = new Console(page, node);
  test?.after(async () => {
    await page.unrouteAll({ behavior: 'ignoreErrors' });
    await page.close();
    assert.deepEqual(ui.faults, []);
  });
  if (process.env.CONSOLE_FROM_DISK) {
    await page.route(/\/ui\/[\w/]+\.\w+$/, route =>
      route.fulfill({ path: fileURLToPath(new URL(route.request().url().split('/ui/')[1], SOURCE)) }));
  }
  await page.goto(`${node.url}/ui#/${view}`);
  return ui;
}
