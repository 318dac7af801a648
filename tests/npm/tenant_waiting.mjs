// Adds and deletes a tenant while the node n2 is down.
//
//     node tests/npm/tenant_waiting.mjs LINK MQTT_ADDRESS      with NODE_PATH as tests/src/npm.rs sets it
import { check, click, dialog, finish, follow, page, see } from './dashboard.mjs';
import { fill, save } from './forms.mjs';

await follow('Tenants');
await click('Add tenant');
await fill({ Name: 'acme' });
await save('n2: not applied (down)');
await follow('acme');
await click('Delete tenant');
await see('The deletion will wait for them.', dialog);
await click('Delete tenant', dialog);
await see('The deletion of acme waits for absent nodes: n2.');
await check('tenant-waiting');
await page.reload();
await see('The deletion of acme waits for absent nodes: n2.');
await finish();
