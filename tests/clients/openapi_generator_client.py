"""Uses the Python client from OpenAPI Generator, which must be on PYTHONPATH. The device `phone` of u1 is connected."""

import os

import openapi_client as api

client = api.ApiClient(api.Configuration(host=os.environ["API_URL"], access_token=os.environ["API_TOKEN"]))
users = api.UsersApi(client)
messages = api.MessagesApi(client)
sessions = api.SessionsApi(client)
node = api.NodeApi(client)

created = users.create_user(api.CreateUser(username="u2-tablet", userid="u2", password="chosen"))
assert created.userid == "u2", created
assert users.read_user("u2-tablet").userid == "u2"

single = api.NewMessage(topic="chat/{userid}/inbox", payload="single", qos=1, userids=["u1", "u2"])
published = messages.publish(api.PublishRequest(single))
assert [user.userid for user in published.no_session] == ["u2"], published

batch = [api.NewMessage(topic="chat/u1/inbox", payload=f"{place} of two", qos=1) for place in ("first", "second")]
assert messages.publish(api.PublishRequest(api.PublishRequestOneOf(messages=batch))).published == 2

# These responses have nested objects that may be null, merged objects and large numbers.
diagnosis = sessions.read_session("phone")
assert isinstance(diagnosis.session, api.SessionView) and diagnosis.stuck is None, diagnosis
assert node.show_cluster().nodes[0].reachable
assert messages.show_store().bytes_max == 10 << 30
