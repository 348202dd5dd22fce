"""An S3 server with the bucket `backups` on a free port of this machine. It prints the port, and ends with its standard input.

Every access key is valid. The key `writer` cannot delete. Each line of input is a pattern of the reads that fail from then on.
A pattern that begins with `archived ` gets status 403, as an archived object does. Any other gets an error that may pass.
`refusal` has other keys that imitate other stores. With a certificate and its key as arguments, the port speaks TLS.
"""
import http.client
import logging
import re
import sys
import threading

from moto.server import DomainDispatcherApplication, create_backend_app
from werkzeug import Request, Response
from werkzeug.serving import make_server

logging.disable()
s3 = DomainDispatcherApplication(create_backend_app)
unreadable = None
refused_writes: set[str] = set()


def refusal(request: Request) -> tuple[int, str] | None:
    """The status and the error code, if the request is refused for its access key or its form."""
    key = request.headers.get("Authorization", "").partition("Credential=")[2].partition("/")[0]
    # A repeated write passes, so a client that repeats it does not report the refusal.
    if key == "unconditional" and "If-None-Match" in request.headers and request.path not in refused_writes:
        refused_writes.add(request.path)
        return 501, "NotImplemented"
    rules = [
        ("delete" in request.args, 501, "NotImplemented"),
        (key == "wrong", 403, "SignatureDoesNotMatch"),
        (key == "reader" and request.method != "GET", 403, "AccessDenied"),
        (key == "busy" and request.method == "DELETE", 503, "SlowDown"),
        (key == "hosted" and not request.host.startswith("backups."), 403, "VirtualHostDomainRequired"),
        (key == "temporary" and not request.headers.get("X-Amz-Security-Token", "").startswith("valid"), 400, "ExpiredToken"),
    ]
    return next(((status, code) for applies, status, code in rules if applies), None)


@Request.application
def guarded(request):
    if refused := refusal(request):
        request.get_data()
        token = request.headers.get("X-Amz-Security-Token", "")
        return Response(f"<Error><Code>{refused[1]}</Code><Token-0>{token}</Token-0></Error>", refused[0])
    deletes = request.method == "DELETE" or "delete" in request.args
    is_writer = "Credential=writer/" in request.headers.get("Authorization", "")
    asked = f"{request.path} {request.headers.get('Range', 'whole')}"
    if request.method == "GET" and unreadable and re.search(unreadable.removeprefix("archived "), asked):
        if unreadable.startswith("archived "):
            return Response("<Error><Code>InvalidObjectState</Code></Error>", 403)
        return Response("<Error><Code>RequestTimeout</Code></Error>", 400)
    if deletes and is_writer:
        request.get_data()
        return Response("<Error><Code>AccessDenied</Code></Error>", 403)
    return s3


server = make_server("127.0.0.1", 0, guarded, threaded=True)
threading.Thread(target=server.serve_forever, daemon=True).start()
connection = http.client.HTTPConnection("127.0.0.1", server.port)
connection.request("PUT", "/backups")
assert connection.getresponse().status == 200
if len(sys.argv) == 3:
    server = make_server("127.0.0.1", 0, guarded, threaded=True, ssl_context=(sys.argv[1], sys.argv[2]))
    threading.Thread(target=server.serve_forever, daemon=True).start()
print(server.port, flush=True)
for line in sys.stdin:
    unreadable = line.strip()
    print("in force", flush=True)
