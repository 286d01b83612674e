// One node with the chat preset and a superuser, for as long as this process runs.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import fs from "node:fs";
import net from "node:net";
import os from "node:os";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

const PRESET = new URL("../../../configs/chat.toml", import.meta.url);

export async function startBroker() {
  assert.ok(process.env.CIQADAMQ_BIN, "set CIQADAMQ_BIN to a release build of the broker");
  const dir = fs.mkdtempSync(path.join(os.tmpdir(), "ciqadamq-bench-"));
  const [ws, api] = await Promise.all([freeAddress(), freeAddress()]);
  const token = randomUUID();
  const preset = fs.readFileSync(PRESET, "utf8").replace("[mqtt]", `[mqtt]\ntcp_addr = ""\nws_addr = "${ws}"`);
  fs.writeFileSync(`${dir}/config.toml`, `log = "error"\n${preset}\n[api]\naddr = "${api}"\ntoken = "${token}"\n`);
  const broker = spawn(path.resolve(process.env.CIQADAMQ_BIN), { cwd: dir, stdio: "inherit" });
  broker.unref();
  process.on("SIGINT", () => process.exit(1));
  process.on("exit", () => {
    broker.kill("SIGKILL");
    fs.rmSync(dir, { recursive: true, maxRetries: 3 });
  });
  while (!(await fetch(`http://${api}/ready`).catch(() => undefined))?.ok) {
    assert.equal(broker.exitCode, null, "the broker has ended");
    await sleep(100);
  }

  const login = { username: "bench", password: randomUUID() };
  const response = await fetch(`http://${api}/api/v1/users`, {
    method: "POST",
    headers: { authorization: `Bearer ${token}`, "content-type": "application/json" },
    body: JSON.stringify({ ...login, userid: "u1", superuser: true }),
  });
  assert.ok(response.ok, await response.text());
  return { url: `ws://${ws}`, login, dir };
}

async function freeAddress() {
  const server = net.createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address();
  await once(server.close(), "close");
  return `127.0.0.1:${port}`;
}
