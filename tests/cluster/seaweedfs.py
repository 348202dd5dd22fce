"""SeaweedFS with the bucket `backups` on free loopback ports. It prints the S3 port, and ends with its input.

The keys `deleter` and `writer` have the secret `secret`. `writer` cannot delete.
The program is `PGSTEAD_WEED`, or `weed` in the path. It gets this script's arguments as further options.
"""

import json
import os
import socket
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

import boto3  # type: ignore[import-untyped]
from botocore.config import Config  # type: ignore[import-untyped]
from botocore.exceptions import BotoCoreError, ClientError  # type: ignore[import-untyped]

START_SECONDS_MAX = 120
PORTS = [f"{server}.port{kind}" for server in ("master", "volume", "filer", "s3") for kind in ("", ".grpc")]


def free_ports() -> dict[str, int]:
    with ExitStack() as held:
        return {name: held.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for name in PORTS}


def create_bucket(port: int) -> None:
    """Returns when the bucket takes objects."""
    s3 = boto3.client(
        "s3",
        endpoint_url=f"http://127.0.0.1:{port}",
        region_name="us-east-1",
        aws_access_key_id="deleter",
        aws_secret_access_key="secret",
        config=Config(retries={"total_max_attempts": 1}, proxies={}),
    )
    deny = {
        "Effect": "Deny",
        "Principal": "arn:aws:iam::*:user/writer",
        "Action": "s3:DeleteObject",
        "Resource": "arn:aws:s3:::backups/*",
    }
    deadline = time.monotonic() + START_SECONDS_MAX
    while True:
        try:
            if not s3.list_buckets().get("Buckets"):
                s3.create_bucket(Bucket="backups")
            s3.put_bucket_policy(Bucket="backups", Policy=json.dumps({"Version": "2012-10-17", "Statement": [deny]}))
            s3.put_object(Bucket="backups", Key="ready", Body=b"ready")
            return
        except (BotoCoreError, ClientError):
            if time.monotonic() > deadline:
                raise
            time.sleep(0.2)


def main() -> None:
    with tempfile.TemporaryDirectory() as folder:
        identities = [
            {"name": name, "credentials": [{"accessKey": name, "secretKey": "secret"}], "actions": actions}
            for name, actions in [("deleter", ["Admin"]), ("writer", ["Read", "Write", "List"])]
        ]
        Path(folder, "s3.json").write_text(json.dumps({"identities": identities}))
        ports = free_ports()
        options = {
            **ports,
            "dir": folder,
            "ip": "127.0.0.1",
            "ip.bind": "127.0.0.1",
            "master.telemetry": "false",
            "master.volumeSizeLimitMB": 256,
            "volume.max": 32,
            "filer.localSocket": f"{folder}/filer.sock",
            "s3": "true",
            "s3.config": f"{folder}/s3.json",
            "s3.domainName": "s3.localhost",
            "s3.localSocket": f"{folder}/s3.sock",
            "s3.port.iceberg": 0,
        }
        command = [os.environ.get("PGSTEAD_WEED", "weed"), f"-logdir={folder}", "server"]
        command += [f"-{name}={value}" for name, value in options.items()] + sys.argv[1:]
        with subprocess.Popen(command, cwd=folder, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as weed:
            try:
                create_bucket(ports["s3.port"])
                print(ports["s3.port"], flush=True)
                sys.stdin.read()
            finally:
                weed.kill()


main()
