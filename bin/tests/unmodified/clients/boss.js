// pg-boss gives out its jobs by priority, retries one that fails, and takes one job of a singleton key.
const PgBoss = require("pg-boss");

(async () => {
  const boss = new PgBoss({ schema: process.env.PGUSER, supervise: false, schedule: false });
  boss.on("error", (error) => console.error(error));
  await boss.start();
  await boss.createQueue("mail", { policy: "short" });
  console.log("ready");
  for await (const step of require("readline").createInterface({ input: process.stdin })) {
    // Schema changes need all nodes.
    const queue = step === "migrated" ? step : "mail";
    await boss.createQueue(queue, { policy: "short" });
    await boss.insert([1, 2, 3, 4].map((priority) => ({ name: queue, priority, singletonKey: `${priority}`, retryLimit: 1, data: { text: step + priority } })));
    const sent = await boss.send(queue, { text: step }, { priority: 9, singletonKey: "last" });
    const [first] = await boss.fetch(queue);
    await boss.complete(queue, first.id);
    const [failing] = await boss.fetch(queue);
    await boss.fail(queue, failing.id);
    const rest = await boss.fetch(queue, { batchSize: 9, includeMetadata: true });
    await boss.complete(queue, rest.map((job) => job.id));
    await boss.maintain();
    const { state } = await boss.getJobById(queue, sent);
    console.log(first.data.text, state, ...rest.map((job) => `${job.data.text}/${job.retryCount}`).sort(), await boss.getQueueSize(queue));
  }
})();
