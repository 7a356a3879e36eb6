"""Runs modules of Manila's tempest plugin against tarn, and prints one line of JSON for each test.

Tempest makes its users through calls of Keystone that tarn's login lacks, so `tarn user create` makes them.
"""
import json
import os
import subprocess
import sys
import tempfile
import unittest
import uuid
from typing import Any

from tempest import config
from tempest.lib import auth
from tempest.lib.common import cred_client

Record = dict[str, Any]


class Accounts:
    """Stands in for Keystone's client. A user is made last, when its role and project are known."""

    def create_project(self, name: str, description: str) -> Record:
        return dict.fromkeys(("id", "name"), uuid.uuid4().hex)

    def create_user(self, *_: Any, **__: Any) -> Record:
        return {"id": None, "name": "tempest-" + uuid.uuid4().hex, "roles": []}

    def assign_user_role(self, user: Record, project: Record, role: str) -> None:
        user["roles"].append(role)

    def get_credentials(self, user: Record, project: Record, *_: Any, **__: Any) -> auth.Credentials:
        role = ["operator"] if "admin" in user["roles"] else ["member", "--for-project", project["id"]]
        with tempfile.TemporaryDirectory() as directory:
            path = os.path.join(directory, "token")
            subprocess.run([os.environ["TARN_BINARY"], "user", "create", user["name"], "--token-file", path, "--role", *role],
                           check=True, capture_output=True)
            with open(path) as file:
                token = file.read().strip()
        identity = config.CONF.identity
        login = auth.get_credentials(identity.uri_v3, identity_version="v3", ca_certs=identity.ca_certificates_file,
                                     username=user["name"], password=token, project_name=project["name"],
                                     user_domain_name="Default", project_domain_name="Default")
        user["id"] = login.user_id
        return login

    def ignore(self, *_: Any) -> None:
        """The cluster is thrown away."""

    create_user_role = delete_user = delete_project = delete_domain = ignore


class Lines(unittest.TestResult):
    def tell(self, test: unittest.TestCase, verdict: str, text: str = "") -> None:
        print(json.dumps({"test": test.id().partition("[")[0].rpartition(".")[2], "verdict": verdict, "text": text}), flush=True)

    def addSuccess(self, test: unittest.TestCase) -> None:
        self.tell(test, "passed")

    def addSkip(self, test: unittest.TestCase, reason: str) -> None:
        # Tempest turns the failure of a test that it calls unstable into a skip.
        self.tell(test, "failed" if "unstable" in reason else "skipped", reason)

    def addError(self, test: unittest.TestCase, err: Any) -> None:
        super().addError(test, err)
        self.tell(test, "failed", self.errors[-1][1])

    addFailure = addError


cred_client.get_creds_client = lambda *_, **__: Accounts()
unittest.defaultTestLoader.loadTestsFromNames(["manila_tempest_tests.tests.api." + name for name in sys.argv[1:]]).run(Lines())
