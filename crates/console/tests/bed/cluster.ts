// A cluster of three regions as real processes.

import { type ChildProcess, execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { appendFileSync, mkdtempSync, openSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect } from "@playwright/test";

const BINARY = process.env.HOLDFAST_BINARY ?? "holdfast";
/** Another process may take a port that was free a moment before; then a new cluster is created. */
const ATTEMPTS = 5;

export class Cluster {
  readonly first: { login: string; password: string; totp: string };
  private readonly folder = mkdtempSync(join(tmpdir(), "holdfast-console-"));
  private readonly ports = new Map<string, { api: string; metrics: string }>();
  private readonly processes = new Map<string, ChildProcess>();

  static async start(nodes: string): Promise<Cluster> {
    for (let attempt = 1; ; attempt++) {
      const cluster = new Cluster(nodes);
      try {
        await cluster.run("", "--first", "--bootstrap", cluster.path("bootstrap.toml"));
        return cluster;
      } catch (error) {
        await cluster.stop();
        if (attempt === ATTEMPTS || !String(error).includes("in use")) throw error;
      }
    }
  }

  private constructor(nodes: string) {
    const init = ["init", this.folder, "--nodes", nodes, "--base-port", "0", "--json"];
    this.first = JSON.parse(execFileSync(BINARY, init, { encoding: "utf8" }));
    const node = /name = "(\w+-\d+)".*?api = "[\d.]+:(\d+)".*?metrics = "[\d.]+:(\d+)"/gs;
    for (const [, name = "", api = "", metrics = ""] of this.read("cluster.toml").matchAll(node))
      this.ports.set(name, { api, metrics });
    this.log([]);
    appendFileSync(this.path("nodes/eu-1/node.toml"), `\n[detection]\nfile = "${this.path("syslog")}"\n`);
  }

  private path(inside: string) {
    return join(this.folder, inside);
  }

  private read(inside: string) {
    return readFileSync(this.path(inside), "utf8");
  }

  url(node = "eu-1") {
    return `https://localhost:${this.ports.get(node)?.api}`;
  }

  /** Appends lines to the log file that the first node follows. */
  log(lines: string[]) {
    appendFileSync(this.path("syslog"), lines.map((line) => `${line}\n`).join(""));
  }

  /** Starts the nodes whose names have this beginning, and waits until all nodes are ready. */
  async run(prefix: string, ...options: string[]) {
    for (const name of [...this.ports.keys()].filter((name) => name.startsWith(prefix))) {
      const start = ["start", "--config", this.path(`nodes/${name}/node.toml`), ...options];
      this.processes.set(
        name,
        spawn(BINARY, start, { stdio: ["ignore", "ignore", openSync(this.path(`${name}.log`), "a")] }),
      );
    }
    const ended = () => [...this.processes].find(([, process]) => process.exitCode !== null)?.[0];
    for (const { metrics } of this.ports.values()) {
      const isReady = () =>
        fetch(`http://127.0.0.1:${metrics}/readyz`).then(
          ({ ok }) => ok,
          () => false,
        );
      await expect.poll(async () => ended() ?? (await isReady()), { intervals: [100], timeout: 60_000 }).toBeTruthy();
    }
    if (ended()) throw new Error(this.read(`${ended()}.log`));
  }

  async kill(prefix: string) {
    const doomed = [...this.processes].filter(([name]) => name.startsWith(prefix));
    await Promise.all(doomed.map(([, process]) => process.kill("SIGKILL") && once(process, "exit")));
  }

  async stop() {
    await this.kill("");
    rmSync(this.folder, { recursive: true, maxRetries: 3 });
  }
}
