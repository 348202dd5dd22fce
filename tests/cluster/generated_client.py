"""Uses the package `generated`, which openapi-python-client has made from the API's description, against a real node.

Usage: generated_client.py PROFILE
"""

import json
import os
import ssl
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from datetime import datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from uuid import UUID

from generated import AuthenticatedClient, models
from generated.api.clusters import (
    cancel_query,
    check_cancel,
    check_restart,
    create_cluster,
    get_cluster,
    get_connection,
    list_clusters,
    list_queries,
    list_specs,
    list_statements,
    plan_cluster,
    put_cluster,
    update_cluster,
)
from generated.api.events import list_events
from generated.api.history import get_logs, get_oldest_sessions, get_series, get_series_overview
from generated.api.nodes import check_drain, list_nodes
from generated.api.operations import get_operation
from generated.api.projects import create_project, delete_project, get_project, list_projects, put_project
from generated.api.status import get_status, list_findings
from generated.api.webhooks import (
    add_webhook,
    list_webhooks,
    remove_webhook,
    replay_webhook,
    rotate_webhook,
    test_webhook,
)

WAITS_MAX = 10
PATIENCE_SECONDS = 60
POLL_SECONDS = 0.1


def until(read: Callable, is_expected: Callable):
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not is_expected(seen := read()):
        assert time.monotonic() < deadline, seen
        time.sleep(POLL_SECONDS)
    return seen


def wait_for(client: AuthenticatedClient, operation: UUID) -> None:
    for _ in range(WAITS_MAX):
        seen = get_operation.sync(operation, client=client, wait="60s")
        if seen.state != models.OperationStateView.RUNNING:
            break
    assert seen.state == models.OperationStateView.SUCCEEDED, seen
    assert isinstance(seen.ended_at, datetime), seen


def read_status(client: AuthenticatedClient) -> None:
    status = until(lambda: get_status.sync(client=client), lambda seen: seen.counts.clusters_taking_writes == 1)
    assert isinstance(status.observed_at, datetime), status
    assert status.nodes[0].if_lost.impact == models.Impact.DATA_LOSS, status
    assert get_status.sync_detailed(client=client, if_none_match="*").status_code == 304
    assert list_findings.sync(client=client, cluster="shop", code="backup_failed").items == []
    assert [member.name for member in check_restart.sync("shop", client=client).order] == ["shop-1"]
    assert check_drain.sync("n1", client=client).node.name == "n1"


def read_stream(client: AuthenticatedClient) -> None:
    # The generated function would wait for the end of the body, and a stream has none.
    parameters = {"after": 0, "kinds": "leader_confirmed"}
    with client.get_httpx_client().stream("GET", "/v1/events/stream", params=parameters) as answer:
        messages = (json.loads(line.removeprefix("data:")) for line in answer.iter_lines() if line.startswith("data:"))
        event = models.EventView.from_dict(next(message for message in messages if "kind" in message))
    assert event == list_events.sync(client=client, kinds="leader_confirmed").events[0], event


def read_history(client: AuthenticatedClient) -> None:
    log = until(lambda: get_logs.sync("shop", client=client, tail=5), lambda seen: getattr(seen, "lines", None))
    assert log.member.name == "shop-1", log
    series = get_series.sync("shop", client=client, names="commits_per_second", since="15m")
    assert [figure.name for figure in series.series] == ["commits_per_second"], series
    assert isinstance(series.from_, datetime), series
    overview = get_series_overview.sync(client=client, name="commits_per_second", clusters="shop")
    assert len(overview.clusters) == 1, overview
    assert get_oldest_sessions.sync("shop", client=client).member.name == "shop-1"


def cancel_a_query(client: AuthenticatedClient) -> None:
    connection = get_connection.sync("shop", client=client)
    login = {
        "PGHOST": connection.direct.hosts[0],
        "PGPORT": str(connection.direct.port),
        "PGDATABASE": connection.database,
        "PGUSER": connection.user,
        "PGPASSWORD": connection.password,
    }
    text = f"select pg_sleep({2 * PATIENCE_SECONDS})"
    with subprocess.Popen(["psql", "-Xc", text], env=os.environ | login, stderr=subprocess.PIPE, text=True) as psql:
        try:
            listed = until(
                lambda: list_queries.sync("shop", client=client),
                lambda seen: any(query.text == text for query in getattr(seen, "queries", [])),
            )
            query = next(query for query in listed.queries if query.text == text)
            backend = {"cluster": "shop", "pid": str(query.pid), "started": query.started_at.isoformat()}
            check = check_cancel.sync(client=client, **backend)
            assert isinstance(check, models.CancelCheckView) and not check.refused, check
            assert cancel_query.sync(client=client, **backend).changed
            assert "cancel" in psql.communicate(timeout=PATIENCE_SECONDS)[1]
        finally:
            psql.kill()
    assert not list_statements.sync("shop", client=client).unavailable


def apply_the_export(client: AuthenticatedClient) -> None:
    (exported,) = list_specs.sync(client=client).items
    spec = models.ClusterSpec.from_dict(exported.spec.to_dict())
    plan = plan_cluster.sync("shop", client=client, body=spec)
    assert plan.action == "none", plan
    assert put_cluster.sync("shop", client=client, body=spec, spec_sha256=plan.spec_sha256).changed is False


def use_a_project(client: AuthenticatedClient) -> None:
    created = create_project.sync(client=client, body=models.NewProject(name="team", quotas=models.Quotas(clusters=1)))
    assert created.quotas.clusters == 1, created
    put_project.sync("team", client=client, body=models.Quotas(clusters=2))
    assert get_project.sync("team", client=client).quotas.clusters == 2
    assert delete_project.sync_detailed("team", client=client).status_code == 204
    assert [project.name for project in list_projects.sync(client=client)] == ["default"]


class Receiver(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["content-length"]))
        self.send_response(204)
        self.end_headers()


def use_a_webhook(client: AuthenticatedClient) -> None:
    with ThreadingHTTPServer(("127.0.0.1", 0), Receiver) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        hook = models.AddWebhook(name="pager", url=f"http://127.0.0.1:{server.server_port}/", private=True)
        added = add_webhook.sync(client=client, body=hook)
        assert test_webhook.sync("pager", client=client).delivered
        assert rotate_webhook.sync("pager", client=client, body=models.RotateWebhook()).secret != added.secret
        assert replay_webhook.sync("pager", client=client, body=models.ReplayWebhook(after="now")).name == "pager"
        assert remove_webhook.sync_detailed("pager", client=client).status_code == 204
        assert list_webhooks.sync(client=client).items == []
        server.shutdown()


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

    for tour in (
        read_status,
        read_stream,
        read_history,
        cancel_a_query,
        apply_the_export,
        use_a_project,
        use_a_webhook,
    ):
        tour(client)


if __name__ == "__main__":
    main()
