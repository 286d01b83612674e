"""Generates a client from the OpenAPI document, imports all of it, and sends one message to three users."""

import importlib
import os
import pkgutil
import subprocess
import sys
from pathlib import Path
from urllib.request import Request, urlopen

BASE_URL = f"http://127.0.0.1:{os.environ['API_PORT']}"
TOKEN = os.environ["API_TOKEN"]

request = Request(f"{BASE_URL}/api/v1/openapi.json", headers={"Authorization": f"Bearer {TOKEN}"})
with urlopen(request, timeout=15) as document:
    Path("openapi.json").write_bytes(document.read())
# The default hooks only format the code.
Path("generator.json").write_text('{"post_hooks": []}')
options = ["--path", "openapi.json", "--config", "generator.json", "--meta", "none", "--output-path", "generated"]
subprocess.run([sys.executable, "-m", "openapi_python_client", "generate", *options], check=True)

sys.path.insert(0, os.getcwd())
generated = importlib.import_module("generated")
modules = {
    module.name: importlib.import_module(module.name)
    for module in pkgutil.walk_packages(generated.__path__, "generated.")
}
models = modules["generated.models"]

message = models.NewMessage(
    topic="chat/{userid}/inbox",
    payload="hello, room",
    encoding=models.Encoding.UTF8,
    qos=1,
    userids=["ann", "bob", "cy"],
    properties=models.Properties(user_properties=[["id", "7"]]),
)
client = generated.AuthenticatedClient(BASE_URL, TOKEN)
published = modules["generated.api.messages.publish"].sync(client=client, body=message)
assert [user.userid for user in published.no_session] == ["cy"], published
