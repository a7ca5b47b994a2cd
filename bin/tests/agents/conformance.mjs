// Runs the scenarios of the protocol's conformance suite that need no tool of its own. Its arguments are a URL and a token.
import { execFile } from "node:child_process";
import { createServer, request } from "node:http";
import { tmpdir } from "node:os";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

const SCENARIOS = ["server-initialize", "ping", "tools-list", "dns-rebinding-protection"];
const suite = fileURLToPath(new URL("../../../.servers/mcp/node/node_modules/.bin/conformance", import.meta.url));
const [url, token] = process.argv.slice(2);

// The suite sends no token, so this adds it.
const proxy = createServer((asked, answer) => {
  const headers = { ...asked.headers, authorization: `Bearer ${token}` };
  asked.pipe(request(url, { method: asked.method, headers }, (it) => it.pipe(answer.writeHead(it.statusCode, it.headers))));
});
await new Promise((listens) => proxy.listen(0, "127.0.0.1", listens));
for (const scenario of SCENARIOS) {
  const words = [suite, "server", "--url", `http://127.0.0.1:${proxy.address().port}/mcp`, "--scenario", scenario];
  const { stdout } = await promisify(execFile)(process.execPath, words, { cwd: tmpdir() });
  console.log(scenario, stdout.match(/Passed: .*/)[0]);
}
process.exit();
