// Jest runs two copies of this file in one process.
/* global test, expect */
const { existsSync, readFileSync, writeFileSync } = require("node:fs");
const { setTimeout } = require("node:timers/promises");
const { withCluster } = require("vltava-cluster");

test("the shared cluster of the earlier file ends", () =>
  withCluster({ shared: true, brokers: 1 }, async (cluster) => {
    const earlier = existsSync("earlier") ? readFileSync("earlier", "utf8") : "";
    while (existsSync(earlier)) await setTimeout(100);
    expect(existsSync(cluster.brokers[0].logFile)).toBe(true);
    writeFileSync("earlier", cluster.brokers[0].logFile);
  }), 60_000);
