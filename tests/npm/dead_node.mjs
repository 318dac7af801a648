// Shows the dashboard a node that dies. The other nodes are made up.
//
//     node tests/npm/dead_node.mjs LINK      with NODE_PATH as tests/src/npm.rs sets it
import { browser } from './browser.mjs';

const [link] = process.argv.slice(2);
const page = await browser.newPage();
await page.addInitScript(() => {
  const Real = EventSource;
  window.EventSource = class extends Real {
    constructor(...words) {
      super(...words);
      window.stream = this;
      this.addEventListener('message', (event) => { window.look ??= JSON.parse(event.data); });
    }
  };
});
await page.goto(link);
await page.waitForFunction(() => window.look);
await page.evaluate(() => {
  const { look, stream } = window;
  stream.close();
  const show = (clients, alarms) => {
    const nodes = Object.entries(clients).map(([name, count]) => ({
      ...look.nodes[0], name, state: count === null ? 'down' : 'up', stats: count === null ? {} : { 'live_connections.count': count },
    }));
    stream.onmessage({ data: JSON.stringify({ ...look, nodes, alarms }) });
  };
  const next = 'brokerctl cluster status';
  const alarm = { nodes: ['b1'], name: 'member_down', subject: 'b2', what: '`b2` is down', since: look.at, severity: 'critical', next };
  show({ b1: 1000, b2: 1200, b3: 50 }, []);
  show({ b1: 1000, b2: null, b3: 50 }, [alarm]);
  show({ b1: 1700, b2: null, b3: 450 }, [alarm]);
});
await page.getByText('b2 had 1,200 clients. Since then, the other nodes have gained 1,100.').waitFor();
await page.getByText('Next: brokerctl cluster status').waitFor();
await browser.close();
