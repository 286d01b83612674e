// Makes the requests with which the page of examples/chat-http reacts to a refused login.

/** Has the backend create the login again, and resolves to the URLs of the user's cell. */
async function renewLogin({ backendUrl, username, password }) {
  const headers = { Authorization: `Basic ${btoa(`${username}:${password}`)}` };
  await call("PUT", `${backendUrl}/device`, headers);
  const { brokerUrls } = await call("GET", `${backendUrl}/account`, headers);
  return brokerUrls;
}

async function call(method, url, headers) {
  const response = await fetch(url, { method, headers });
  if (!response.ok) throw new Error(`the backend responded with ${response.status}: ${await response.text()}`);
  return response.json();
}

module.exports = { renewLogin };
