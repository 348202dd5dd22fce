"""Uses the package `generated`, which openapi-python-client has made from docs/openapi.json, against a real node.

Usage: generated_client.py PROFILE
"""

import json
import ssl
import sys
from datetime import datetime
from pathlib import Path
from uuid import UUID

from generated import AuthenticatedClient, models
from generated.api.clusters import create_cluster, get_cluster, list_clusters, update_cluster
from generated.api.events import list_events
from generated.api.nodes import list_nodes
from generated.api.operations import get_operation

WAITS_MAX = 10


def wait_for(client: AuthenticatedClient, operation: UUID) -> None:
    for _ in range(WAITS_MAX):
        seen = get_operation.sync(operation, client=client, wait="60s")
        if seen.state != models.OperationStateView.RUNNING:
            break
    assert seen.state == models.OperationStateView.SUCCEEDED, seen
    assert isinstance(seen.ended_at, datetime), seen


def main() -> None:
    profile = json.loads(Path(sys.argv[1]).read_text())
    client = AuthenticatedClient(
        base_url=profile["servers"][0],
        token=profile["token"],
        verify_ssl=ssl.create_default_context(cadata=profile["ca_pem"]),
        raise_on_unexpected_status=True,
        httpx_args={"trust_env": False},
    )
    assert [node.name for node in list_nodes.sync(client=client).items] == ["n1"]

    created = create_cluster.sync(client=client, body=models.ClusterSpec(name="shop", members=1))
    wait_for(client, created.operation)
    assert [cluster.id for cluster in list_clusters.sync(client=client).items] == [created.cluster]

    change = models.SpecChange.from_dict({"settings": {"work_mem": "8MB"}})
    wait_for(client, update_cluster.sync("shop", client=client, body=change).operation)
    spec = get_cluster.sync("shop", client=client).spec
    repeated = update_cluster.sync("shop", client=client, body=models.SpecChange.from_dict(spec.to_dict()))
    assert repeated.changed is False, repeated

    assert "cluster_created" in [event.kind for event in list_events.sync(client=client, cluster="shop").events]
    missing = get_cluster.sync("nope", client=client)
    assert (missing.status, missing.code) == (404, "not_found"), missing


if __name__ == "__main__":
    main()
