// The bundle for a script tag.

import assert from "node:assert/strict";
import fs from "node:fs";
import { test } from "node:test";
import { gzipSync } from "node:zlib";

test("the bundle has at most 15 kB with gzip", () => {
  const { length } = gzipSync(fs.readFileSync(new URL("../dist/ciqadamq-client.min.js", import.meta.url)));
  assert.ok(length <= 15_000, `${length} bytes`);
});
