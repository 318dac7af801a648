// Takes pictures of the dashboard's overview and topic tree: node dashboard.mjs LINK MQTT_ADDRESS FOLDER
import { browser, require } from '../npm/browser.mjs';

const [link, address, folder] = process.argv.slice(2);
const page = await browser.newPage({ viewport: { width: 1200, height: 402 } });
await page.goto(link);
await page.waitForSelector('.tiles');
await page.waitForTimeout(30_000); // the small charts need some points
await page.screenshot({ path: `${folder}/dashboard.png` });

const plant = await require('mqtt').connectAsync(`mqtt://${address}`, { clientId: 'plant', reconnectPeriod: 0 });
let step = 0;
const timer = setInterval(() => {
  step += 1;
  for (const hall of [1, 2]) {
    plant.publish(`plant/hall-${hall}/temperature`, (20 + hall + Math.sin(step / 9) + Math.sin(step / 2) / 5).toFixed(1));
    plant.publish(`plant/hall-${hall}/press`, JSON.stringify({ oil: { bar: Number((180 + 9 * Math.sin(step / 7) + Math.sin(step)).toFixed(1)) }, strokes: 8100 * hall + step }));
  }
}, 500);
for (const hall of [1, 2]) await plant.publishAsync(`plant/hall-${hall}/door`, 'closed', { qos: 1, retain: true });
await page.setViewportSize({ width: 1200, height: 868 });
await page.evaluate(() => { window.location.hash = `#/topics/tree?filter=${encodeURIComponent('plant/#')}`; });
await page.locator('.tree button', { hasText: 'press' }).first().click();
await page.mouse.move(0, 0);
await page.waitForTimeout(30_000);
await page.screenshot({ path: `${folder}/topics.png` });
clearInterval(timer);
await plant.endAsync();
await browser.close();
