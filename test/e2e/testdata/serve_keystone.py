"""Serves Keystone on sqlite, with the files of the current directory: serve_keystone.py HOST:PORT."""

import os
import socketserver
import ssl
import subprocess
import sys
from pathlib import Path
from wsgiref import simple_server


class Server(socketserver.ThreadingMixIn, simple_server.WSGIServer):
    daemon_threads = True


def manage(*args: str) -> None:
    subprocess.run([sys.executable, "-c", "from keystone.cmd.manage import main; main()", "--config-file", "keystone.conf", *args], check=True)


def main() -> None:
    address, here = sys.argv.pop(), os.getcwd()
    Path("keystone.conf").write_text(f"""
[database]
connection = sqlite:///{here}/keystone.db
[identity]
password_hash_rounds = 4
[fernet_tokens]
key_repository = {here}/keys
[fernet_receipts]
key_repository = {here}/keys
""")
    manage("db_sync")
    manage("fernet_setup", "--keystone-user", str(os.getuid()), "--keystone-group", str(os.getgid()))
    manage("bootstrap", "--bootstrap-password", "secret", "--bootstrap-region-id", "RegionOne", "--bootstrap-public-url", f"https://{address}/v3")
    os.environ["OS_KEYSTONE_CONFIG_DIR"] = here
    from keystone.server import wsgi

    host, port = address.split(":")
    server = simple_server.make_server(host, int(port), wsgi.initialize_public_application(), Server)
    server.base_environ["HTTPS"] = "on"
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain("node.pem", "node.key")
    server.socket = tls.wrap_socket(server.socket, server_side=True)
    server.serve_forever()


main()
