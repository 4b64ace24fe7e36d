// The layout of the manual's site, which `run --site` has built in the folder SITE.

import assert from 'node:assert/strict';
import { readFileSync, readdirSync } from 'node:fs';
import { resolve } from 'node:path';
import { after, it } from 'node:test';
import { pathToFileURL } from 'node:url';

import { browser } from './browser.js';

// A headless browser hides its scroll bar, which takes this much of a real window.
const SCROLL_BAR = 15;
const LAPTOP = { width: 1280 - SCROLL_BAR, height: 800 };
const PHONE = { width: 390, height: 800 };

after(() => browser.close());

const filesIn = (folder, ending) => readdirSync(resolve(process.env.SITE, folder))
  .filter(name => name.endsWith(ending)).map(name => `${folder}/${name}`);

async function visit(page, path) {
  await page.goto(pathToFileURL(resolve(process.env.SITE, path)).href);
  await page.evaluate(() => document.fonts.ready);
}

/** Returns the longest line of each selected element that scrolls sideways. */
const tooWide = (page, selector) => page.$$eval(selector, elements => elements
  .filter(element => element.scrollWidth > element.clientWidth)
  .map(element => element.textContent.split('\n').sort((a, b) => b.length - a.length)[0]));

it('no code block of the start pages and guides scrolls sideways at 1,280 pixels', async () => {
  const guides = ['start', 'applications', 'operations', 'etcd'].flatMap(part => filesIn(`docs/${part}`, '.html'));
  const page = await browser.newPage({ viewport: LAPTOP });
  const wide = [];
  let blocks = 0;
  for (const path of ['index.html', ...guides, 'docs/reference/python.html', 'docs/reference/typescript.html']) {
    await visit(page, path);
    assert.ok(await page.locator('#mdbook-sidebar').isVisible());
    blocks += await page.locator('pre > code').count();
    wide.push(...(await tooWide(page, 'pre > code, .content')).map(line => `${path}: ${line}`));
  }
  assert.ok(blocks > 200, `only ${blocks} blocks were found`);
  assert.deepEqual(wide, [], `wrap these lines at 120 columns:\n${wide.join('\n')}`);
});

it('the start pages and their pictures fit on a phone', async () => {
  const page = await browser.newPage({ viewport: PHONE });
  for (const path of ['index.html', ...filesIn('docs/start', '.html')]) {
    await visit(page, path);
    assert.deepEqual(await tooWide(page, '.content'), [], path);
    assert.ok(await page.$$eval('img', pictures => pictures.every(picture => picture.naturalWidth > 0)), path);
  }
});

it('the site has the logo and the colours of the console, in light and dark', async () => {
  const colour = page => page.$eval('main', text => getComputedStyle(text).color);
  const style = readFileSync('server/console/style.css', 'utf8');
  const seen = new Set();
  for (const colorScheme of ['light', 'dark']) {
    const page = await browser.newPage({ viewport: LAPTOP, colorScheme });
    await page.setContent(`<style>${style}</style><main></main>`);
    const expected = await colour(page);
    await visit(page, 'index.html');
    assert.equal(await colour(page), expected);
    assert.match(await page.$eval('.menu-title', title => getComputedStyle(title, '::before').backgroundImage), /svg/);
    seen.add(expected);
  }
  assert.equal(seen.size, 2);
});

it('no text of a drawing overlaps another or leaves the drawing', async () => {
  const page = await browser.newPage({ viewport: LAPTOP });
  const drawings = filesIn('docs/images', '.svg');
  assert.ok(drawings.length > 0);
  for (const path of drawings) {
    await visit(page, path);
    const misplaced = await page.evaluate(() => {
      const frame = document.documentElement.getBoundingClientRect();
      const texts = [...document.querySelectorAll('text')].map(text => [text.textContent, text.getBoundingClientRect()]);
      const overlap = (a, b) => a !== b && a.left < b.right && b.left < a.right && a.top < b.bottom - 1 && b.top < a.bottom - 1;
      return texts
        .filter(([, box]) => box.left < frame.left || box.right > frame.right || texts.some(([, other]) => overlap(box, other)))
        .map(([text]) => text);
    });
    assert.deepEqual(misplaced, [], path);
  }
});

it('the methods of the libraries have anchors', async () => {
  const page = await browser.newPage({ viewport: LAPTOP });
  for (const [library, anchor] of [['python', 'asyncclientlock'], ['typescript', 'clientlock']]) {
    await visit(page, `docs/reference/${library}.html`);
    assert.match(await page.locator(`#${anchor} + pre`).innerText(), /\block\(/);
  }
});
