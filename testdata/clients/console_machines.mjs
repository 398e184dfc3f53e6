// Starts and kills the nodes of a cluster, for scripts that get `mewsd`, `mews` and a directory.
import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";

const [MEWSD, MEWS, WORK] = process.argv.slice(2);

const TIMEOUT_MS = 120000;

/** By the name of the directory. */
export const machines = new Map();
process.once("exit", () => machines.forEach(({ child }) => child.kill("SIGKILL")));

export async function findFreeAddresses(count) {
  const servers = Array.from({ length: count }, () => createServer().listen(0, "127.0.0.1"));
  await Promise.all(servers.map((server) => once(server, "listening")));
  const addresses = servers.map((server) => `127.0.0.1:${server.address().port}`);
  await Promise.all(servers.map((server) => once(server.close(), "close")));
  return addresses;
}

/** Runs `mewsd` with a directory and ports of its own. */
export async function startMachine(folder, ...args) {
  const [s3, rpc, web, admin] = await findFreeAddresses(4);
  const child = spawn(MEWSD, [...args, "--dir", `${WORK}/${folder}`, "--s3-addr", s3, "--rpc-addr", rpc, "--web-addr", web, "--admin-addr", admin]);
  const machine = { child, rpc, admin, output: "" };
  machines.set(folder, machine);
  for (const stream of [child.stdout, child.stderr]) stream.on("data", (text) => (machine.output += text));
  const deadline = Date.now() + TIMEOUT_MS;
  while (!machine.output.includes("is running")) {
    assert(child.exitCode === null && Date.now() < deadline, `${folder} does not start: ${machine.output}`);
    await sleep(200);
  }
}

export async function destroyMachine(folder) {
  const { child } = machines.get(folder);
  child.kill("SIGKILL");
  await once(child, "exit");
}

/** Runs `mews` at the machine `home`. */
export const mews = (...args) => JSON.parse(execFileSync(MEWS, ["--dir", `${WORK}/home`, "--json", ...args], { encoding: "utf8", timeout: TIMEOUT_MS }));
