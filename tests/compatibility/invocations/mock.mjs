// Mocks for harness.sh: `octez-node PORT BAKER` serves an idle chain, and `serve PORT KEY` a Signatory with one key.
// To add another baker, write its consensus key to the file `consensus-key-of-BAKER`.
import { existsSync, readFileSync } from "node:fs";
import { createServer } from "node:http";

const [role, port, key] = process.argv.slice(2);

function octezNode(path) {
  if (path.endsWith("/head/header")) {
    const protocol = "PtUSHuaiA2pg9vB3Lruk6qkuvu55J41qxECxUuNRXj3HDFmykQy";
    return { protocol, chain_id: "NetXdQprcVkpaWU", level: 1000, timestamp: new Date().toISOString().replace(/\.\d+/, "") };
  }
  if (path.endsWith("/is_bootstrapped")) return { bootstrapped: true, sync_state: "synced" };
  if (path.endsWith("/consensus_key")) {
    const baker = path.split("/").at(-2);
    const file = `consensus-key-of-${baker}`;
    if (existsSync(file)) return { active: { pkh: readFileSync(file, "utf8").trim() } };
    if (baker === key) return { active: { pkh: key } };
  }
  if (path.endsWith("/pending_operations")) return { validated: [] };
  if (path.endsWith("/operations/0")) return [];
  return null;
}

function signatory(path) {
  return path === `/keys/${key}` ? { public_key: "unused" } : null;
}

createServer((request, response) => {
  const [path] = request.url.split("?");
  const body = role === "octez-node" ? octezNode(path) : signatory(path);
  response.writeHead(body ? 200 : 404).end(JSON.stringify(body));
}).listen(Number(port), "127.0.0.1");
