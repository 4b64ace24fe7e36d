// Decides from the status of their nodes whether several endpoints are one cluster, without any I/O.
//
// The libraries for Rust and Python have the same rule, in `home/survey.rs` and `_survey.py`.

/** The answer to `GET /status`. */
export interface StatusJson {
  id: string;
  cluster_id: string | null;
  not_ready_because?: string;
  members: { id: string; http: string | null }[];
}

/** What is known about an endpoint. */
export interface Finding {
  url: string;
  /** The forms in which a member list can name it: its `host:port`, and the addresses of that host. */
  spellings: string[];
  status: StatusJson | undefined;
}

const FENCED = 'this node is fenced';

/** Returns the cluster for which a node speaks. An empty node has none, and that of a fenced one was replaced. */
export function clusterOf(status: StatusJson | undefined): string | undefined {
  return status?.not_ready_because?.includes(FENCED) ? undefined : (status?.cluster_id ?? undefined);
}

/** Returns the names of the members whose HTTP address is this endpoint. */
function among({ spellings }: Finding, { members }: StatusJson): string[] {
  return members.filter(({ http }) => http && spellings.includes(http.toLowerCase())).map(({ id }) => id);
}

function clustersOf(findings: Finding[]): Map<string, string[]> {
  const clusters = new Map<string, string[]>();
  for (const { url, status } of findings) {
    const cluster = clusterOf(status);
    if (cluster) clusters.set(cluster, [...(clusters.get(cluster) ?? []), url]);
  }
  return clusters;
}

/**
 * Whether further answers are needless: the client's present cluster is still there, or the only cluster so far lists
 * all silent endpoints as its members.
 */
export function isComplete(findings: Finding[], present: string | undefined): boolean {
  const clusters = clustersOf(findings);
  const isExplained = (each: Finding) =>
    each.status ?? findings.some(({ status }) => status && clusterOf(status) && among(each, status).length > 0);
  return (present !== undefined && clusters.has(present)) || (clusters.size === 1 && findings.every(isExplained));
}

/**
 * Returns the reason why these endpoints, at least two, must not be used together. The default endpoints are only a
 * guess, so it means nothing if a node does not list them.
 */
export function doubt(findings: Finding[], { areDefaults }: { areDefaults: boolean }): string | undefined {
  const clusters = clustersOf(findings);
  if (clusters.size > 1) {
    const lines = [...clusters].map(([cluster, urls]) => `\n  cluster ${cluster}: ${urls.join(',')}`).join('');
    return `the endpoints belong to different clusters, so nothing was done. Name only those of one:${lines}`;
  }
  const [only, second] = findings.filter(each => each.status);
  if (!only?.status || second || areDefaults) return undefined;
  const { url, status } = only;
  // An address that several members share, such as 127.0.0.1:8080, can be a tunnel as well.
  const isDirect = among(only, status).join() === status.id;
  if (!isDirect || findings.some(other => other !== only && among(other, status).length > 0)) return undefined;
  return (
    `only ${url} answers, and its cluster has none of the other endpoints as a member, so its address may have been ` +
    'reused. Nothing was done. Correct the endpoints, or, if you mean this cluster, name only it'
  );
}
