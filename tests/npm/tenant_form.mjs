// Adds, edits and deletes a tenant. The limits of the tenant `fixed` are in the node's file.
//
//     node tests/npm/tenant_form.mjs LINK MQTT_ADDRESS      with NODE_PATH as tests/src/npm.rs sets it
import assert from 'node:assert/strict';
import { check, click, dialog, finish, follow, heading, page, see } from './dashboard.mjs';
import { api, fill, save, saveFails } from './forms.mjs';

const limits = async () => (await api('GET', '/configs/tenants.limits.acme')).value;

await follow('Tenants');
await follow('fixed');
await see('The limits are read-only');
assert.equal(await page.getByRole('button', { name: 'Edit limits' }).count(), 0);

await follow('All tenants');
await click('Add tenant');
await fill({ Name: 'acme', Connections: 'many', 'Stored bytes': '1GiB' });
await saveFails('max_connections');
await check('tenant-add');
await fill({ Connections: '10' });
await save('no listener has this tenant yet');
assert.deepEqual(await limits(), { max_connections: 10, max_stored_bytes: '1GiB' });
await check('tenants');

await follow('acme');
await click('Edit limits');
await fill({ Connections: '', 'Messages per second': '50' });
await save('The tenant acme is saved.');
assert.deepEqual(await limits(), { messages_rate: 50, max_stored_bytes: '1GiB' });
await check('tenant');
await click('Edit limits');
await fill({ Connections: '1' });
await api('PUT', '/tenants/acme', { max_connections: 2 });
await saveFails('Someone else has changed this');
await click('Cancel', dialog);

await api('POST', '/authentication/password_based:built_in_database/users?tenant=acme', { user_id: 'ann' });
await click('Delete tenant');
await see('1 user', dialog);
await check('tenant-delete');
await click('Cancel', dialog);
assert.equal((await limits()).max_connections, 2);
await click('Delete tenant');
await click('Delete tenant', dialog);
await see('The tenant acme is deleted. Removed: 1 user.');
await heading('1 tenant');
await check('tenant-deleted');
await finish();
