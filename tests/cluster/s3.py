"""An S3 server with the bucket `backups` on a free port of this machine. It prints the port, and ends with its standard input.

Every access key is valid. The key `writer` cannot delete. Each line of input is a pattern of the reads that fail from then on.
A pattern that begins with `archived ` gets status 403, as an archived object does. Any other gets an error that may pass.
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


@Request.application
def guarded(request):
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
print(connection.port, flush=True)
for line in sys.stdin:
    unreadable = line.strip()
    print("in force", flush=True)
