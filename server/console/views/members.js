// Changes of the members, each with a preview of its effect on the quorum.

import { account } from '../account.js';
import { send } from '../api.js';
import { dialog } from '../dialog.js';
import { announce, button, command, empty, h, input, labelled, select, table, title, update } from '../dom.js';
import { count, shellWord } from '../format.js';
import { quorum } from '../health.js';
import { cluster, onCluster } from '../monitor.js';
import { roleBadge, stateBadge } from './cluster.js';

const path = id => `v1/members/${encodeURIComponent(id)}`;
const changed = (id, change) => cluster.members.map(member => (member.id === id ? { ...member, ...change } : member));
const joinCommand = id =>
  command(`raftkv --id ${shellWord(id)} --join ${shellWord(cluster.leader?.address ?? 'ADDRESS')} …`);

function verdict(now, then) {
  if (then.spare < 0) return h('div.notice.bad', 'The cluster would have no majority. This change is not possible.');
  if (then.spare === 0) return h('div.notice.warn', 'Afterwards, the failure of one voter stops the cluster.');
  if (then.spare < now.spare) return h('div.notice.warn', 'Afterwards, the cluster tolerates fewer failures.');
  return h('div.notice.good', `Afterwards, the cluster tolerates ${count(then.spare, 'failure')}.`);
}

function preview(members) {
  if (cluster.error) return h('div.notice.bad', 'The effect on the quorum is unknown, because the state of the cluster is.');
  const [now, then] = [quorum(cluster.members), quorum(members)];
  const names = { voters: 'Voters', reachable: 'Reachable voters', majority: 'Majority', spare: 'Tolerated failures' };
  const rows = Object.entries(names).map(([figure, name]) =>
    [name, Math.max(0, now[figure]), h('strong', Math.max(0, then[figure]))]);
  return [table('Effect on the quorum', ['Quorum', 'Now', 'Afterwards'], rows), verdict(now, then)];
}

async function apply(result, ...request) {
  await send(...request);
  announce(result);
}

/** `members` returns the members after the change. The preview follows the cluster and the dialog's fields. */
function confirmChange({ content, members, ...options }) {
  const effect = h('div.stack', { role: 'status' });
  const { confirm, closed } = dialog({ content: [content, effect], ...options });
  function show() {
    // A change that is under way would be counted twice.
    if (confirm.ariaDisabled) return;
    update(effect, preview(members()));
    confirm.disabled = cluster.error !== null || quorum(members()).spare < 0;
  }
  onCluster(closed, show);
  confirm.form.addEventListener('change', show);
}

function add() {
  const name = input({ required: true });
  const role = select({ voter: 'Voter, when it has caught up', learner: 'Learner' });
  confirmChange({
    heading: 'Add a member',
    content: [
      h('p', 'First start the node on an empty data directory: ', joinCommand('NAME')),
      h('div.fields', labelled('Name', name), labelled('Role', role)),
    ],
    members: () => [...cluster.members, { voter: role.value === 'voter', status: {} }],
    action: 'Add',
    submit: () =>
      apply(`${name.value} was added.`, 'POST', 'v1/members', { name: name.value, learner: role.value === 'learner' }),
  });
}

const remove = id => confirmChange({
  heading: `Remove ${id}`,
  content: h('p', 'The node stops serving.', id === cluster.self.id && ' It serves this page, so continue on another node.'),
  members: () => cluster.members.filter(member => member.id !== id),
  action: 'Remove',
  kind: 'danger',
  submit: () => apply(`${id} was removed.`, 'DELETE', path(id)),
});

const promote = id => confirmChange({
  heading: `Promote ${id}`,
  content: h('p', 'The learner becomes a voter.'),
  members: () => changed(id, { voter: true }),
  action: 'Promote',
  submit: () => apply(`${id} is a voter.`, 'POST', `${path(id)}/promote`),
});

const replace = id => confirmChange({
  heading: `Replace ${id}`,
  content: h('p', 'First start the new node on an empty data directory: ', joinCommand(id)),
  members: () => changed(id, { status: {} }),
  action: 'Replace',
  submit: () => apply(`The new ${id} takes over when it has caught up.`, 'POST', `${path(id)}/replace`),
});

const transfer = id => dialog({
  heading: `Make ${id} the leader`,
  content: h('p', 'Writes wait during the transfer. The quorum does not change.'),
  action: 'Transfer',
  submit: () => apply(`${id} is the leader.`, 'POST', 'v1/members/transfer-leader', { to: id }),
});

function actions(member) {
  const action = (text, open) => button(text, () => open(member.id), { label: `${text}: ${member.id}` });
  return h('div.buttons',
    action('Remove', remove),
    !member.voter && action('Promote', promote),
    !member.status && action('Replace', replace),
    member.voter && member.status && member !== cluster.leader && action('Make leader', transfer));
}

export function membersView(_, signal) {
  const content = h('div.card', empty('Loading…'));
  const columns = ['Member', 'Role', 'State', 'Address', 'HTTP', 'Version', 'Actions'];
  onCluster(signal, () => update(content, table('Members', columns, cluster.members.map(member => [
    h('strong', member.id),
    roleBadge(member),
    stateBadge(member),
    member.address,
    member.http ?? '–',
    member.status?.version ?? '–',
    account.admin ? actions(member) : h('span.hint', 'for administrators'),
  ]))));
  return [title('Members', account.admin && button('Add member', add, { kind: 'primary' })), content];
}
