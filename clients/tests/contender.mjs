// A participant of test_clients.py, which describes its commands and its output.

import { writeSync } from "node:fs";
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { acquire } from "../node/rmlock.mjs";

const [command, agent, name] = process.argv.slice(2);
const print = (...words) => writeSync(1, `${words.join(" ")}\n`);
const pick = (choices) => choices[Math.floor(Math.random() * choices.length)];

while (command === "contend") {
  const mode = pick(["read", "write"]);
  const hold = await acquire(agent, name, { mode, leaseMs: 1000 }).catch(() => sleep(20));
  if (!hold) continue;
  for (let rounds = pick([1, 2, 3, 4, 5, 60]); rounds > 0 && !hold.signal.aborted; rounds--) {
    print("held", mode, hold.fence, process.hrtime.bigint(), Math.floor(hold.validFor() * 1e6));
    await sleep(5);
  }
  print("end", process.hrtime.bigint());
  await hold.release().catch(() => {});
}

try {
  const signal = AbortSignal.timeout(command === "cancel" ? 300 : 60_000);
  const timeoutMs = command === "try" ? 0 : undefined;
  const key = command === "malformed" ? `${name}\ud800` : name;
  const hold = await acquire(agent, key, { label: name, leaseMs: 2000, timeoutMs, signal });
  print("held", hold.fence);
  if (command === "hold") await once(hold.signal, "abort");
  await hold.release();
  print("released");
} catch (error) {
  const word = { busy: "busy", lost: "lost" }[error.code] ?? `error ${error}`;
  print(error.name === "TimeoutError" ? "canceled" : word);
}
