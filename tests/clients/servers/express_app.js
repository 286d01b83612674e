// A backend for batches, beside a single-page app. Its arguments are the host and the port.

const fs = require("node:fs");
const express = require("express");

const app = express();
app.use(express.json());

app.post("/events", (request, response, next) => {
  // This stands for a release that lacks the route.
  if (fs.existsSync("broken")) {
    next();
    return;
  }
  const done = [];
  for (const item of request.body.items) {
    const entry = { handled: item, request_bytes: Number(request.get("content-length")) };
    fs.appendFileSync("journal.log", `${JSON.stringify(entry)}\n`);
    done.push(item.id);
  }
  response.json({ done });
});

app.use((_request, response) => {
  response.send("<!doctype html><title>Chat</title>");
});

app.listen(Number(process.argv[3]), process.argv[2]);
