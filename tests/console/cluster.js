// The views Cluster, Members and Locks, and nodes that die.

import assert from 'node:assert/strict';
import { statfsSync } from 'node:fs';
import { it } from 'node:test';

import { open } from './browser.js';
import { Node, directory, eventually, sharedNode, startCluster, startNodes } from './servers.js';

export default () => {
  it('a follower shows the traffic of all nodes, a dead leader and a lost majority', async test => {
    const [leader, own, third] = await startCluster(test);
    const ui = await open(test, own, 'cluster');
    await ui.sees('3 of 3 tolerates 1 failure');
    await ui.sees(/leader ready 0 .* [GMT]iB/);
    await eventually(async () => {
      await third.set('traffic', '');
      assert.match(await ui.role('region', 'Write latency, p99').innerText(), /median \d/);
    });
    const chart = ui.role('region', 'Write latency, p99').getByRole('img');
    await ui.sees(/^[125]0* m?s 0 2 min ago now$/, chart);
    await eventually(async () => {
      const heights = [...(await chart.locator('path').getAttribute('d')).matchAll(/v-([^M]+)/g)].map(bar => +bar[1]);
      assert.ok(heights.length > 0 && Math.max(...heights) <= 1, heights.join());
    });
    await leader.kill();
    await ui.sees(`kvctl member replace ${leader.id}`, ui.role('status', 'Warnings'));
    await ui.sees('2 of 3 tolerates 0 failures');
    await ui.isAccessible();
    await ui.fitsPhone();

    await ui.follow('Members');
    await ui.click(`Remove: ${third.id}`);
    await ui.sees('would have no majority');
    assert.ok(await ui.role('button', 'Remove').isDisabled());
    await third.kill();
    await ui.sees('Reachable voters 1 1', ui.dialog);
    await ui.visit('cluster');
    await ui.sees(/No majority.*raftkv recover/);
    await own.kill();
    await ui.sees('– unknown', ui.role('region', 'Reachable voters'));
  });

  it('the page survives the death of its own node and misses no change', async test => {
    const [leader, own] = await startCluster(test);
    const ui = await open(test, own, 'live?prefix=a/');
    await ui.sees(/via node.*watching/);
    await leader.set('a/before', '');
    await ui.lists('td a', ['a/before']);
    await ui.fitsPhone();
    await own.kill();
    await ui.sees(new RegExp(`${own.id} does not answer.*reconnecting`));
    await leader.set('b/other', '');
    await leader.set('a/during', '');
    const [url, view] = (await ui.role('link', leader.id).getAttribute('href')).split('/ui/#/');
    assert.equal(url, leader.url);
    await (await open(test, leader, view)).lists('td a', ['a/during']);
    await own.start().ready();
    await leader.set('a/after', '');
    await ui.lists('td a', ['a/after', 'a/during', 'a/before']);
    await ui.lists('#connection', ['']);
    await ui.isAccessible();
  });

  it('members are added, promoted, made leader, replaced and removed after a preview', async test => {
    const [own] = await startCluster(test);
    const join = async () => {
      const node = (await Node.prepare('node4')).start(['--join', own.address]);
      await eventually(async () => assert.match((await node.call('GET', '/status')).not_ready_because, /kvctl member/));
      return node;
    };
    const first = await join();
    const ui = await open(test, own, 'members');
    await ui.sees('leader ready');
    await ui.click('Add member');
    await ui.type('Name', 'node4');
    await ui.sees('Voters 3 4');
    await ui.choose('Role', 'Learner');
    await ui.sees('Voters 3 3');
    await ui.confirm('Add');
    await ui.sees('node4 learner ready');
    await ui.fitsPhone();
    await ui.isAccessible();
    await ui.click('Promote: node4');
    await ui.sees('Majority 2 3 Tolerated failures 1 1');
    await ui.confirm('Promote');
    await ui.click('Make leader: node4');
    await ui.confirm('Transfer');
    await ui.sees('node4 leader');

    await first.kill();
    await ui.sees(/node[1-3] leader ready/);
    const second = await join();
    await ui.click('Replace: node4');
    await ui.sees('Tolerated failures 0 1');
    await ui.confirm('Replace');
    await ui.sees(`node4 voter ready ${second.address}`);
    // The replaced member is removed after its successor votes.
    await ui.lists('button[aria-label="Remove: node4"]', ['Remove']);
    await ui.click('Remove: node4');
    await ui.sees('Voters 4 3');
    await ui.confirm('Remove');
    assert.equal((await own.call('GET', '/v1/members')).members.length, 3);

    await ui.click(`Remove: ${own.id}`);
    await ui.confirm('Remove');
    await ui.sees(/is not a member.*Continue on another node: node\d node\d$/, ui.page.locator('#connection'));
    await ui.follow('Cluster');
    await ui.sees('– unknown', ui.role('region', 'Reachable voters'));
  });

  it('a full disk causes a warning', async test => {
    const { bavail, bsize } = statfsSync(directory);
    if (bavail * bsize >= 2 ** 40) {
      const reason = 'the free space exceeds the largest reserve';
      assert.ok(!process.env.CI, `the test cannot run, and CI is set: ${reason}`);
      return test.skip(reason);
    }
    const [node] = await startNodes(1, ['--disk-reserve-mib', String(2 ** 20)]);
    const ui = await open(test, node, 'cluster');
    await ui.sees(/The disk of node1 is nearly full.*kvctl delete/);
  });

  it('rates and quantiles come from the increase of the counters', async test => {
    const ui = await open(test, await sharedNode(), 'cluster');
    const [running, restarted] = await ui.page.evaluate(async () => {
      const { Metrics, traffic } = await import('./metrics.js');
      const reading = (start, fast, all) => new Metrics([
        `process_start_time_seconds ${start}`,
        `raftkv_requests_total{kind="write",from="client",code="ok"} ${all}`,
        `raftkv_requests_total{kind="write",from="node",code="ok"} ${all}`,
        `raftkv_requests_total{kind="status",from="client",code="ok"} ${all}`,
        ...Object.entries({ 1: fast, 3: all, '+Inf': all }).map(([bound, count]) =>
          `raftkv_request_duration_seconds_bucket{le="${bound}",kind="write",from="client"} ${count}`),
      ].join('\n'));
      return [5, 9].map(start => traffic(reading(start, 1050, 1100).since(reading(5, 1000, 1000)), 2));
    });
    assert.deepEqual([running.requests, running.write50, running.write99, running.read50], [50, 1, 2.96, NaN]);
    assert.deepEqual(restarted, {});
  });

  it('the cluster version and the warnings of the status are shown', async test => {
    const node = await sharedNode();
    const status = await node.call('GET', '/status');
    const json = { ...status, cluster_version: 1, highest_cluster_version: 2, warnings: ['line 3 is doubtful'] };
    Object.assign(json, { preferred_leaders: ['node1'], history_seconds: 3480 });
    const ui = await open(test, node, 'cluster');
    await ui.page.route('**/status', route => route.fulfill({ json }));
    await ui.sees('Cluster version 1 Highest cluster version 2 Preferred leaders node1');
    await ui.sees(/kvctl cluster-version raise.*node1: line 3 is doubtful/, ui.role('status', 'Warnings'));
    await ui.sees('History reaches back 58 min');
    json.cluster_version = 2;
    await ui.sees('Cluster version 2');
    assert.doesNotMatch(await ui.role('status', 'Warnings').innerText(), /raise/);
    await ui.page.getByText('Full status of this node').click();
    await ui.sees('"preferred_leaders"');
    await ui.follow('Changes');
    await ui.sees('The history reaches back 58 min');
  });

  it('repairs are shown while they run, after they have stopped, and for a day after their end', async test => {
    const ui = await open(test, await sharedNode(), 'cluster');
    const shown = await ui.page.evaluate(async () => {
      const { Metrics } = await import('./metrics.js');
      const { warnings } = await import('./health.js');
      const member = (id, step, seconds) => ({
        id, voter: true, status: { ready: true }, metrics: new Metrics([
          `raftkv_repair{kind="state",step="${step}"} 1`,
          `raftkv_repair_copied_bytes{kind="state"} ${step === 'copying' ? 2 ** 21 : 0}`,
          `raftkv_repair_timestamp_seconds{kind="state"} ${seconds}`,
        ].join('\n')),
      });
      const members = [['a', 'stopped', 0], ['b', 'copying', 0], ['c', 'done', 99_000], ['d', 'done', 0], ['e', 'done', 0]];
      const self = { id: 'a', repairs: [{ kind: 'state', cause: 'a file is damaged', obstacle: 'replace it' }] };
      const cluster = { self, leader: {}, timeMs: 100_000_000, members: members.map(row => member(...row)) };
      return [...warnings(cluster)].map(({ kind, text }) => `${kind} ${text}`);
    });
    assert.deepEqual(shown, [
      'bad Repair of a (state, stopped): a file is damaged; replace it',
      'warn Repair of b (state, copying, 2 MiB copied)',
      'info Repair of c (state, done)',
    ]);
  });

  it('a differing setting is shown once, with its node', async test => {
    const ui = await open(test, await sharedNode(), 'cluster');
    const shown = await ui.page.evaluate(async () => {
      const { Metrics } = await import('./metrics.js');
      const { warnings } = await import('./health.js');
      const metrics = new Metrics('raftkv_setting_differs{setting="history-seconds"} 1');
      const self = { id: 'a', warnings: ['the setting history-seconds differs: it is 2 on this node, but 60 on b'] };
      const members = [{ id: 'a', voter: true, status: { ready: true }, metrics }];
      return [...warnings({ self, leader: {}, timeMs: 0, members })].map(({ text }) => text);
    });
    assert.deepEqual(shown, ['The setting history-seconds of a differs from that of other members']);
  });

  it('the lag of the archive is the smallest that a member reports', async test => {
    const node = await sharedNode();
    const ui = await open(test, node, 'cluster');
    await ui.sees('Cluster id');
    assert.doesNotMatch(await ui.page.locator('main').innerText(), /archive/i);
    const { members: [member] } = await node.call('GET', '/v1/cluster');
    const lags = { node1: 900, node2: 4 };
    const report = ([id, lag]) =>
      ({ ...member, id, metrics: `${member.metrics}\nraftkv_archive_lag_seconds ${lag}\n` });
    await ui.page.route('**/v1/cluster', route =>
      route.fulfill({ json: { time_ms: Date.now(), members: Object.entries(lags).map(report) } }));
    await ui.sees('Archive lag 4 s');
    assert.doesNotMatch(await ui.role('status', 'Warnings').innerText(), /archive/);
    lags.node2 = 300;
    await ui.sees(/archive lags by 5 min.*kvctl archive status/, ui.role('status', 'Warnings'));
  });

  it('a learner shows the smallest lag that a member reports', async test => {
    const node = await sharedNode();
    const ui = await open(test, node, 'cluster');
    const { members: [member] } = await node.call('GET', '/v1/cluster');
    const lags = { node1: 1e9, node4: 7 };
    const report = ([id, lag]) => ({
      ...member, id, voter: id === 'node1', metrics: `${member.metrics}\nraftkv_learner_lag_seconds{member="node4"} ${lag}\n`,
    });
    await ui.page.route('**/v1/cluster', route =>
      route.fulfill({ json: { time_ms: Date.now(), members: Object.entries(lags).map(report) } }));
    await ui.sees(/node4.* 7 s /);
    lags.node4 = 300;
    await ui.sees(/learner node4 lags by 5 min/, ui.role('status', 'Warnings'));
    lags.node4 = 1e9;
    await ui.sees(/learner node4 lags by an unknown time/, ui.role('status', 'Warnings'));
  });

  it('a stale archive and a token that expires soon have one warning each', async test => {
    const node = await sharedNode();
    const ui = await open(test, node, 'cluster');
    const [{ members: [member] }, status] = [await node.call('GET', '/v1/cluster'), await node.call('GET', '/status')];
    const warnings = ['the archive lacks at least the last 900 s', 'a token in use expires at noon'];
    const end = Math.round(Date.now() / 1000) + 3 * 86400;
    const metrics = `${member.metrics}\nraftkv_archive_lag_seconds 900\nraftkv_token_expires_timestamp_seconds ${end}\n`;
    await ui.page.route('**/status', route => route.fulfill({ json: { ...status, warnings } }));
    await ui.page.route('**/v1/cluster', route =>
      route.fulfill({ json: { time_ms: Date.now(), members: [{ ...member, metrics, warning: warnings[0] }] } }));
    await ui.sees(/archive lags by 15 min.*A token in use expires in/, ui.role('status', 'Warnings'));
    assert.doesNotMatch(await ui.role('status', 'Warnings').innerText(), /archive lacks|at noon/);
  });

  it('a lock of an etcd client with a short lease id has its holder', async test => {
    const node = await sharedNode();
    await node.call('POST', '/v3/lease/grant', { ID: 255, TTL: 3600 });
    await node.call('POST', '/v3/lock/lock', { name: btoa('short'), lease: 255 });
    await node.set('short/add', 'no client', { lease: 'ff' });
    await node.lock('short', 'native');
    const ui = await open(test, node, 'locks?name=short');
    await ui.sees(/short 1 waiting.*holds .* 0+ff .*waits \(1\) native/);
  });

  it('a lock lists its holder and the waiting clients in order', async test => {
    const node = await sharedNode();
    const holder = await node.lock('jobs/nightly', 'first', 'f3');
    await node.lock('jobs/nightly', 'second', 'f1');
    await node.lock('jobs/nightly', 'third', 'f2');
    await node.set('jobs/nightly/data', 'no client');
    const ui = await open(test, node, 'locks');
    await ui.sees(/jobs\/nightly 2 waiting.*holds first.*waits \(1\) second.*waits \(2\) third/);
    await node.call('DELETE', `/v1/leases/${holder}`);
    await ui.isAccessible();
    await ui.fitsPhone();
    await ui.sees(/holds second.*waits \(1\) third/);
  });
};
