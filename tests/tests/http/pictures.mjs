// Takes pictures of every view of the dashboard, for whoever changes it: light and dark, at a phone's width and a desk's. Fails where
// the page asks another host, says an error, or scrolls sideways.
//
//     npm install --prefix /tmp/pictures --ignore-scripts playwright-core
//     NODE_PATH=/tmp/pictures/node_modules node tests/tests/http/pictures.mjs "$(brokerctl dashboard)" /tmp/pictures
//
// It takes Debian's chromium, or the one that CHROMIUM names.
import { createRequire } from 'node:module';

const { chromium } = createRequire(`${process.env.NODE_PATH}/`)('playwright-core');
const [link, directory, ...more] = process.argv.slice(2);
const views = ['#/now', '#/clients', '#/topics?topic=a/b', '#/topics/tree', '#/system/listeners', '#/system/bridges', '#/system/configuration', '#/history', '#/watch', '#/access/users', '#/access/bans', '#/access/keys', '#/access/audit', ...more];
const wrong = [];

const browser = await chromium.launch({ executablePath: process.env.CHROMIUM ?? '/usr/bin/chromium', args: ['--no-sandbox'] });
const page = await browser.newPage();
page.on('request', (request) => { if (!request.url().startsWith(new URL(link).origin)) wrong.push(`asks ${request.url()}`); });
page.on('console', (message) => { if (message.type() === 'error') wrong.push(message.text()); });
page.on('pageerror', (error) => wrong.push(error.message));
page.on('dialog', (dialog) => { wrong.push(`a text became a script: ${dialog.message()}`); dialog.dismiss(); });
await page.goto(link);
await page.waitForSelector('.tiles');
for (const view of views) {
  await page.evaluate((hash) => { location.hash = hash; }, view);
  await page.waitForTimeout(3000); // whatever it asks for has come
  for (const colorScheme of ['light', 'dark']) {
    for (const width of [1440, 390]) {
      await page.emulateMedia({ colorScheme });
      await page.setViewportSize({ width, height: 900 });
      const name = `${view.replace(/[^a-z0-9]+/gi, '-').slice(1, 40)}-${colorScheme}-${width}.png`;
      await page.screenshot({ path: `${directory}/${name}`, fullPage: true });
      if (await page.evaluate(() => document.documentElement.scrollWidth > innerWidth)) wrong.push(`${name} scrolls sideways`);
    }
  }
}
await browser.close();
console.log(wrong.length ? wrong.join('\n') : `pictures are in ${directory}`);
process.exit(wrong.length ? 1 : 0);
