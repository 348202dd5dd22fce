"""An S3 server with the bucket `backups` on a free port of this machine. It prints the port, and ends with its standard input."""
import http.client
import logging
import sys

from moto.server import ThreadedMotoServer

logging.disable()
server = ThreadedMotoServer("127.0.0.1", 0, verbose=False)
server.start()
connection = http.client.HTTPConnection(*server.get_host_and_port())
connection.request("PUT", "/backups")
assert connection.getresponse().status == 200
print(connection.port, flush=True)
sys.stdin.read()
