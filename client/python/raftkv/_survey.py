"""Decides from the status of their nodes whether several endpoints are one cluster, without any I/O.

The libraries for Rust and TypeScript have the same rule, in `home/survey.rs` and `survey.ts`.
"""

from dataclasses import dataclass

from ._keys import Json

FENCED = "this node is fenced"


@dataclass(frozen=True)
class Finding:
    """What is known about an endpoint."""

    url: str
    spellings: set[str]
    """The forms in which a member list can name it: its `host:port`, and the addresses of that host."""
    status: Json | None
    """The answer to `GET /status`, if there is one."""

    def among(self, status: Json) -> list[str]:
        """Returns the names of the members whose HTTP address is this endpoint."""
        return [member["id"] for member in status["members"] if (member["http"] or "").lower() in self.spellings]


def cluster_of(status: Json | None) -> str | None:
    """Returns the cluster for which a node speaks. An empty node has none, and that of a fenced one was replaced."""
    return status["cluster_id"] if status and FENCED not in status.get("not_ready_because", "") else None


def _clusters(findings: list[Finding]) -> dict[str, list[str]]:
    clusters: dict[str, list[str]] = {}
    for finding in findings:
        if cluster := cluster_of(finding.status):
            clusters.setdefault(cluster, []).append(finding.url)
    return clusters


def is_complete(findings: list[Finding], present: str | None) -> bool:
    """Whether further answers are needless.

    They are if the client's present cluster is still there, or the only cluster so far lists all silent endpoints.
    """
    clusters = _clusters(findings)
    statuses = [each.status for each in findings if each.status and cluster_of(each.status)]
    are_explained = all(each.status or any(map(each.among, statuses)) for each in findings)
    return present in clusters or (len(clusters) == 1 and are_explained)


def doubt(findings: list[Finding], *, are_defaults: bool) -> str | None:
    """Returns the reason why these endpoints, at least two, must not be used together.

    The default endpoints are only a guess, so it means nothing if a node does not list them.
    """
    if len(clusters := _clusters(findings)) > 1:
        lines = "".join(f"\n  cluster {cluster}: {','.join(urls)}" for cluster, urls in clusters.items())
        return f"the endpoints belong to different clusters, so nothing was done. Name only those of one:{lines}"
    answers = [(each, each.status) for each in findings if each.status]
    if len(answers) != 1 or are_defaults:
        return None
    only, status = answers[0]
    # An address that several members share, such as 127.0.0.1:8080, can be a tunnel as well.
    is_direct = only.among(status) == [status["id"]]
    if is_direct and not any(other.among(status) for other in findings if other is not only):
        return (
            f"only {only.url} answers, and its cluster has none of the other endpoints as a member, so its address may "
            "have been reused. Nothing was done. Correct the endpoints, or, if you mean this cluster, name only it"
        )
    return None
