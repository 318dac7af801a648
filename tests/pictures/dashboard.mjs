// Takes a picture of the dashboard's overview: node dashboard.mjs LINK FILE
import { browser } from '../npm/browser.mjs';

const [link, file] = process.argv.slice(2);
const page = await browser.newPage({ viewport: { width: 1200, height: 402 } });
await page.goto(link);
await page.waitForSelector('.tiles');
await page.waitForTimeout(30_000); // the small charts need some points
await page.screenshot({ path: file });
await browser.close();
