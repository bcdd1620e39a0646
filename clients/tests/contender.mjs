// A participant of conftest.py, which describes its commands and its output.

import { writeSync } from "node:fs";
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import * as rmlock from "../node/rmlock.mjs";

const [command, address, name, ...rest] = process.argv.slice(2);
const settings = Object.fromEntries(rest.map((argument) => argument.split("=")));
const number = (key) => settings[key] && Number(settings[key]);
const print = (...words) => writeSync(1, `${words.join(" ")}\n`);
const pick = (choices) => choices[Math.floor(Math.random() * choices.length)];
const told = () => once(process.stdin, "data");

function acquire(name, options) {
  if (settings.api === "function") return rmlock.acquire(address, name, options);
  return new rmlock.Client({ address }).acquire(name, options);
}

async function contend() {
  for (;;) {
    const mode = pick(["read", "write"]);
    const hold = await acquire(name, { mode, leaseMs: 1000 }).catch(() => sleep(20));
    if (!hold) continue;
    for (let rounds = pick([1, 2, 3, 4, 5, 60]); rounds > 0 && !hold.signal.aborted; rounds--) {
      print("held", mode, hold.fence, process.hrtime.bigint(), Math.floor(hold.validFor() * 1e6));
      await sleep(5);
    }
    print("end", process.hrtime.bigint());
    await hold.release().catch(() => {});
  }
}

function target(name) {
  if (settings.capacity) {
    return { semaphore: name, capacity: number("capacity"), units: number("units") };
  }
  const listed = (mode) => Array.from(settings[mode] ?? "", (suffix) => name + suffix);
  return settings.write ? { read: listed("read"), write: listed("write") } : name;
}

function watch({ signal }) {
  let valid = 0;
  for (let before; (before = process.hrtime.bigint()) && !signal.aborted; ) valid = before;
  print(valid);
}

async function request() {
  const locks = target(settings.name === "malformed" ? `${name}\ud800` : name);
  const started = performance.now();
  const hold = await acquire(locks, {
    type: settings.type,
    mode: settings.mode,
    label: settings.label === "default" ? undefined : name,
    maxHoldMs: number("max_hold_ms"),
    leaseMs: number("lease_ms"),
    timeoutMs: number("timeout_ms"),
    releaseOnExit: command === "exit",
    standby: settings.standby === "true",
    signal: settings.cancel_ms && AbortSignal.timeout(number("cancel_ms")),
  }).finally(async () => {
    if (command !== "timed") return;
    print(Math.round(performance.now() - started));
    await told();
  });

  const names = locks.write && [...locks.read, ...locks.write];
  const levels = hold.pathFences?.flatMap((it) => [it.path, it.token, it.isAncestor]) ?? [];
  print("held", ...(names?.map((name) => hold.fences.get(name)) ?? [hold.fence]), ...levels);
  if (command === "watch") watch(hold);
  if (command === "overstay") {
    const line = told();
    await once(hold.signal, "abort");
    print("ended");
    await line;
  }
  if (command === "exit") process.exit();
  if (command === "hold") await Promise.race([once(hold.signal, "abort"), told()]);
  await hold.release();
}

const printWriter = (writer) => print(writer ? `${writer.fence} ${writer.label}` : "none");

async function writer() {
  const client = new rmlock.Client({ address });
  for (let query = 0; query < 3; query++) printWriter(await client.writer(name));
}

async function follow() {
  for await (const writer of new rmlock.Client({ address }).follow(name)) printWriter(writer);
}

async function many() {
  const names = Array.from({ length: number("count") }, (_, index) => name + index);
  const holds = await Promise.all(names.map((name) => acquire(name)));
  print("held", holds.length);
  await told();

  const releases = await Promise.allSettled(holds.map((hold) => hold.release()));
  print("kept", releases.filter(({ status }) => status === "fulfilled").length);
}

try {
  await ({ contend, follow, many, writer }[command] ?? request)();
  print("released");
} catch (error) {
  if (error.name === "TimeoutError") print("canceled");
  else if (["busy", "lost"].includes(error.code)) print(error.code);
  else print(error.retryable ? "unavailable" : `refused ${error}`);
}
process.exit();
