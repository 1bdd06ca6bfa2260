"""A mock of AWS: moto on port 5000, and the instance metadata service (IMDSv2) on port 80.

Requests with an instance's credentials must have a valid signature, and be allowed by its role. Requests with the
access key "operator" are not checked. The metadata service identifies an instance by its source address.
"""
import itertools
import json
import os
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

os.environ["MOTO_EC2_LOAD_DEFAULT_AMIS"] = "false"

import boto3
from moto.core import DEFAULT_ACCOUNT_ID as ACCOUNT
from moto.core.authorization import ActionAuthenticatorMixin
from moto.ec2.models import ec2_backends, elastic_ip_addresses
from moto.ec2.models.amis import Ami
from moto.ec2.responses.elastic_network_interfaces import ElasticNetworkInterfaces
from moto.iam.access_control import IAMRequest
from moto.server import ThreadedMotoServer

REGIONS = "eu-central-1", "eu-west-2", "eu-west-3"
TOKEN = "metadata-token"
MOVE_SECONDS = 0.5
assigned_at = {}


def authorize(self, resource="*"):
    """Replaces moto's check, which is all or nothing, and does not know the ARN of a parameter."""
    if "Credential=operator/" in self.headers["Authorization"]:
        return
    if "X-Amz-Target" in self.headers:
        resource = f"arn:aws:ssm:{self.region}:{ACCOUNT}:parameter{json.loads(self.body)['Name']}"
    request = IAMRequest(ACCOUNT, self.method, "/", self.data, self.raw_body, self.headers, self._get_action())
    request.check_signature()
    request.check_action_permitted(resource)


def assign(self, original=ElasticNetworkInterfaces.assign_private_ip_addresses):
    """Adds AllowReassignment, which moto ignores."""
    (address,) = self._get_param("PrivateIpAddresses")
    for nic in self.ec2_backend.enis.values():
        kept = [it for it in nic.private_ip_addresses if it["PrivateIpAddress"] != address]
        if kept != nic.private_ip_addresses and nic.id != self._get_param("NetworkInterfaceId"):
            assert self._get_param("AllowReassignment"), f"{address} is in use"
            nic.private_ip_addresses = kept
    assigned_at[address] = time.monotonic()
    return original(self)


def metadata(source):
    region, nic = next(
        (region, nic)
        for region in REGIONS
        for nic in ec2_backends[ACCOUNT][region].enis.values()
        if nic.private_ip_address == source
    )
    addresses = [it["PrivateIpAddress"] for it in nic.private_ip_addresses]
    arrived = [it for it in addresses if time.monotonic() > assigned_at.get(it, 0) + MOVE_SECONDS]
    # The tests give an instance profile the name of its role.
    role = nic.instance.iam_instance_profile["Arn"].split("/")[-1]
    return role, {
        "placement/region": region,
        "iam/security-credentials/": role,
        f"network/interfaces/macs/{nic.mac_address}/interface-id": nic.id,
        f"network/interfaces/macs/{nic.mac_address}/local-ipv4s": "\n".join(arrived),
    }


class Metadata(BaseHTTPRequestHandler):
    def respond(self, status, body=""):
        self.send_response(status)
        self.end_headers()
        self.wfile.write(body.encode())

    def do_PUT(self):
        is_valid = self.path == "/latest/api/token" and "X-aws-ec2-metadata-token-ttl-seconds" in self.headers
        self.respond(200 if is_valid else 400, TOKEN)

    def do_GET(self):
        if self.headers["X-aws-ec2-metadata-token"] != TOKEN:
            return self.respond(401)
        path = self.path.removeprefix("/latest/meta-data/")
        role, values = metadata(self.client_address[0])
        if path == f"iam/security-credentials/{role}":
            keys = sts.assume_role(RoleArn=f"arn:aws:iam::{ACCOUNT}:role/{role}", RoleSessionName="ec2")["Credentials"]
            values[path] = json.dumps({"Token": keys.pop("SessionToken"), **keys}, default=str)
        self.respond(200 if path in values else 404, values.get(path, ""))


ActionAuthenticatorMixin._authenticate_and_authorize_normal_action = authorize
ElasticNetworkInterfaces.assign_private_ip_addresses = assign
# moto's Elastic IPs are in 127.0.0.0/8, which cannot be routed.
numbers = itertools.count(11)
elastic_ip_addresses.random_ip = lambda: f"203.0.113.{next(numbers)}"
for name in REGIONS:
    backend = ec2_backends[ACCOUNT][name]
    backend.amis["ami-12"] = Ami(backend, "ami-12", name="debian-12-amd64-20260101-1", owner_id="136693071363", public=True)

ThreadedMotoServer(verbose=False).start()
sts = boto3.client("sts")
ThreadingHTTPServer(("169.254.169.254", 80), Metadata).serve_forever()
