"""Usage: clouds.py azure|google DIRECTORY

A store with the bucket `backups` on a free port of this machine. It prints the port, and ends with its standard input.
It writes the key files `deleter`, `writer`, `renewed` and `wrong` into the directory, and `secrets` with a line for
each text that must never be shown. After the input line `hold`, all traffic waits. Any other line lets it through,
also the requests that their client has given up.

Azure is Microsoft's emulator Azurite. For Google, this file puts Google's login and its header for conditions in front
of the S3 server moto. The emulators of Google's store serve its JSON API, and pgstead speaks the XML API.
"""
import base64
import contextlib
import hmac
import json
import logging
import os
import socket
import subprocess
import sys
import threading
import time
import urllib.parse
from collections.abc import Callable
from pathlib import Path
from typing import Any

AZURITE = Path(__file__).parents[2] / "target/azurite/node_modules/.bin/azurite-blob"
flows = threading.Event()
directory = Path(sys.argv[2])


def in_background(work: Callable[..., None], *arguments: object) -> None:
    threading.Thread(target=work, args=arguments, daemon=True).start()


def write(name: str, text: str) -> None:
    (directory / name).write_text(text)
    (directory / name).chmod(0o600)


def create_bucket(port: int, path: str, header: str) -> None:
    with socket.create_connection(("127.0.0.1", port)) as server:
        server.sendall(f"PUT {path} HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: 0\r\n{header}\r\n\r\n".encode())
        answer = server.recv(4096)
        assert answer.split()[1] in (b"200", b"201"), answer


def start_azure(cleanup: contextlib.ExitStack) -> int:
    key = os.urandom(64)
    written = base64.b64encode(key).decode()

    def signed(fields: list[str], **query: str) -> str:
        signature = base64.b64encode(hmac.digest(key, "\n".join(fields).encode(), "sha256")).decode()
        return urllib.parse.urlencode({**query, "sv": "2020-12-06", "sig": signature})

    def container_token(rights: str, end: str) -> str:
        fields = [rights, "", end, "/blob/acme/backups", "", "", "", "2020-12-06", "c", *[""] * 7]
        return signed(fields, sp=rights, se=end, sr="c")

    far = "2999-01-01T00:00:00Z"
    writer, expired = container_token("rcwl", far), container_token("rcwdl", "2020-01-01T00:00:00Z")
    write("deleter", f"DefaultEndpointsProtocol=http;AccountName=acme;AccountKey={written}\n")
    write("writer", f'account_name = "acme"\nsas_token = "{writer}"\n')
    write("renewed", f'account_name = "acme"\nsas_token = "?{container_token("rcwdl", far)}"\n')
    write("wrong", f'account_name = "acme"\nsas_token = "{expired}"\n')
    write("secrets", f"{written}\nsig=\n")
    options = ["--blobHost", "127.0.0.1", "--blobPort", "0", "--inMemoryPersistence", "--disableTelemetry", "--silent"]
    environment = {**os.environ, "AZURITE_ACCOUNTS": f"acme:{written}"}
    azurite = subprocess.Popen([AZURITE, *options], stdout=subprocess.PIPE, text=True, env=environment, cwd=directory)
    cleanup.callback(azurite.kill)
    port = next(int(line.rpartition(":")[2]) for line in azurite.stdout or [] if "listens on" in line)
    owner = signed(["acme", "cw", "b", "c", "", far, "", "", "2020-12-06", "", ""], sp="cw", ss="b", srt="c", se=far)
    create_bucket(port, f"/acme/backups?restype=container&{owner}", "x-ms-version: 2023-11-03")
    return port


def start_google() -> int:
    from cryptography.exceptions import InvalidSignature
    from cryptography.hazmat.primitives import hashes, serialization
    from cryptography.hazmat.primitives.asymmetric import padding, rsa
    from moto.server import create_backend_app
    from werkzeug import Request, Response
    from werkzeug.serving import make_server

    logging.disable()
    s3 = create_backend_app("s3")
    stored: set[str] = set()
    known, other = (rsa.generate_private_key(65537, 2048) for _ in range(2))
    for name, key in [("deleter", known), ("writer", known), ("wrong", other)]:
        form = serialization.PrivateFormat.PKCS8
        pem = key.private_bytes(serialization.Encoding.PEM, form, serialization.NoEncryption())
        account = {"type": "service_account", "private_key_id": "1", "client_email": f"{name}@acme.example"}
        # pgstead must not let a key file switch the login off.
        write(name, json.dumps({**account, "private_key": pem.decode(), "disable_oauth": True}, indent=2))
    write("renewed", """credential_process = echo '{"access_token": "printed-token", "expires_in": 3599}'\n""")
    write("secrets", "PRIVATE KEY\nprinted-token\nBearer\n")

    def account_of(token: str) -> str | None:
        if token == "printed-token":
            return "deleter"
        try:
            _, claims, signature = (base64.urlsafe_b64decode(part + "==") for part in token.split("."))
            known.public_key().verify(signature, token.rpartition(".")[0].encode(), padding.PKCS1v15(), hashes.SHA256())
        except (ValueError, InvalidSignature):
            return None
        fields = json.loads(claims)
        return str(fields["sub"].partition("@")[0]) if fields["exp"] > time.time() else None

    @Request.application
    def google(request: Request) -> Any:
        account = account_of(request.environ.pop("HTTP_AUTHORIZATION", "").removeprefix("Bearer "))
        overwrites = request.method == "PUT" and request.path in stored
        if account is None or (account == "writer" and (request.method == "DELETE" or overwrites)):
            request.get_data()
            code, status = ("AccessDenied", 403) if account else ("AuthenticationRequired", 401)
            return Response(f"<Error><Code>{code}</Code></Error>", status)
        if request.method == "PUT":
            stored.add(request.path)
        if request.method == "DELETE":
            stored.discard(request.path)
        if request.headers.get("x-goog-if-generation-match") == "0":
            request.environ["HTTP_IF_NONE_MATCH"] = "*"
        # moto takes a request without a login for an anonymous one.
        request.environ["HTTP_AUTHORIZATION"] = "AWS4-HMAC-SHA256 Credential=any/20270101/us-east-1/s3/aws4_request"
        return s3

    server = make_server("127.0.0.1", 0, google, threaded=True)
    in_background(server.serve_forever)
    create_bucket(server.port, "/backups", "Authorization: Bearer printed-token")
    return server.port


def pump(source: socket.socket, sink: socket.socket) -> None:
    with contextlib.suppress(OSError):
        while data := source.recv(1 << 16):
            flows.wait()
            sink.sendall(data)
        sink.shutdown(socket.SHUT_WR)


def relay(listener: socket.socket, port: int) -> None:
    while True:
        client, _ = listener.accept()
        server = socket.create_connection(("127.0.0.1", port))
        for source, sink in [(client, server), (server, client)]:
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            in_background(pump, source, sink)


with contextlib.ExitStack() as stack:
    front = socket.create_server(("127.0.0.1", 0))
    in_background(relay, front, start_azure(stack) if sys.argv[1] == "azure" else start_google())
    flows.set()
    print(front.getsockname()[1], flush=True)
    for order in sys.stdin:
        if order.strip() == "hold":
            flows.clear()
        else:
            flows.set()
        print("in force", flush=True)
