// The same as client.py, with the official TypeScript client.
import assert from "node:assert";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { createInterface } from "node:readline";

const require = createRequire(new URL("../../../.servers/mcp/node/", import.meta.url));
const { Client, StreamableHTTPClientTransport } = require("@modelcontextprotocol/client");
const { StdioClientTransport } = require("@modelcontextprotocol/client/stdio");

const calls = JSON.parse(readFileSync(new URL("calls.json", import.meta.url)));
const [first, ...rest] = process.argv.slice(2);
const client = new Client({ name: "test", version: "1" });
await client.connect(
  first.startsWith("http")
    ? new StreamableHTTPClientTransport(new URL(first), { requestInit: { headers: { Authorization: `Bearer ${rest[0]}` } } })
    : new StdioClientTransport({ command: first, args: rest }),
);
const { tools } = await client.listTools();
assert.deepEqual(new Set(tools.map((tool) => tool.name)), new Set(calls.map((call) => call[0])));
for await (const _ of createInterface({ input: process.stdin })) {
  for (const [name, values, wanted] of calls) {
    const result = await client.callTool({ name, arguments: values }, { timeout: 300_000 });
    assert(JSON.stringify(result.structuredContent ?? null).includes(wanted), JSON.stringify([name, values, result]));
  }
  console.log("passed");
}
await client.close();
