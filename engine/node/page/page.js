// Shows /v1/status. Names and messages come from users: they become text nodes, never markup.

const EVERY_MS = 2000;
const PATIENCE_MS = 8000;
const PLOT_MS = { least: 30_000, most: 600_000 };
// Browsers wake a hidden tab once a minute. A longer silence is a gap in a plot.
const GAP_MS = 70_000;
const TABLES_MAX = 8;
const SHARDS = 256;
// The style sheet has so many colours for cells.
const FILLS = 6;
// The same limits as in the alert rules.
const LAG_MAX_SECONDS = 60;
const BACKUP_MAX_SECONDS = 26 * 3600;
const CERTIFICATE_MIN_SECONDS = 30 * 86400;

// Words

function bytes(count) {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(count, 1)) / 10));
  return `${(count / 1024 ** power).toFixed(power ? 1 : 0)} ${["B", "kB", "MB", "GB", "TB"][power]}`;
}

function time(seconds) {
  const [size, unit] = [[86400, "days"], [3600, "h"], [60, "min"]].find(([size]) => seconds >= 2 * size) ?? [1, "s"];
  return `${seconds < 10 ? +seconds.toFixed(1) : Math.floor(seconds / size)} ${unit}`;
}

const number = (count) => count.toLocaleString("en");
const counted = (count, thing) => `${number(count)} ${thing}${count === 1 ? "" : "s"}`;
const secondsUntil = (date) => (Date.parse(date) - Date.now()) / 1000;

// What the status means

/** The nodes of other cells that answer. */
const others = (status) => status.other_nodes.filter((it) => it.status).map(({ node, status }) => ({ node, ...status }));

/** The names of the cells that take no writes. */
const cellsDown = (status) => status.findings.filter((it) => it.cell && it.severity === "problem").map((it) => it.cell);

/** What needs an operator: the daemon's findings with each cause first, and then the warnings that only this page has. */
function findings(status) {
  const all = status.findings.map((it) => ({ ...it, tone: it.severity === "problem" ? "bad" : "warn" }));
  const warn = (what, hint) => all.push({ tone: "warn", what, hint });
  if (!status.streaming && !status.problems.length) {
    warn(`${status.node} is ${status.state}`, "`synapsectl health --ready` says what it waits for");
  }
  for (const peer of status.peers.filter((peer) => peer.health !== "failed")) {
    if (peer.hint) warn(`the link from ${peer.node} is ${peer.state}`, peer.hint);
    else if (status.streaming && peer.lag_seconds > LAG_MAX_SECONDS) {
      warn(`${status.node} is more than a minute behind ${peer.node}`, "look for locks and load on its server");
    }
  }
  for (const link of links(status).filter((link) => link.state === "stalled")) {
    warn(`${link.to} has not gained on ${link.from} for a minute`, `\`synapsectl status --via ${link.to}\` says why`);
  }
  if (status.displaced) warn(`a constraint has displaced ${counted(status.displaced, "row")}`, "`SELECT * FROM synapse.displaced`");
  if (status.archive?.backup.age_seconds > BACKUP_MAX_SECONDS) warn("the newest backup is older than a day", "`synapsectl backup take`");
  return all;
}

/** Every direction between two nodes. This node knows the links to itself, and the others from heartbeats. */
function links(status) {
  const silent = new Set(status.peers.filter((peer) => peer.state === "connecting").map((peer) => peer.node));
  const names = [status.node, ...status.peers.map((peer) => peer.node)];
  const incoming = status.peers.map((peer) => ({
    from: peer.node,
    to: status.node,
    state: peer.state,
    lag: silent.has(peer.node) || !status.streaming ? null : peer.lag_bytes,
    age: peer.lag_seconds,
    waits: peer.waits_for,
  }));
  const between = status.peers.flatMap((peer) =>
    names.filter((from) => from !== peer.node).map((from) => {
      const lag = silent.has(from) ? null : peer.lacks_bytes[from] ?? null;
      const link = { from, to: peer.node, lag, state: "" };
      if (from === status.node && peer.holding) link.state = "held";
      else if (silent.has(from) || silent.has(peer.node)) link.state = "out of sight";
      else if (isStalled(link)) link.state = "stalled";
      return link;
    }));
  const elsewhere = others(status).flatMap(({ node, links }) =>
    links.map(({ from, state, lag_bytes, lag_seconds }) => ({ from, to: node, state, lag: state === "connecting" ? null : lag_bytes, age: lag_seconds })));
  return [...incoming, ...between, ...elsewhere];
}

// The past of each link, since the page was opened

let past = new Map();
const nameOf = (link) => `${link.from} → ${link.to}`;

function record(links, now) {
  const recent = (link) => (past.get(nameOf(link)) ?? []).filter(({ at }) => at > now - PLOT_MS.most);
  past = new Map(links.map((link) => [nameOf(link), [...recent(link), { at: now, lag: link.lag }]]));
}

/** Whether a link's lag has not shrunk once in a minute. */
function isStalled(link) {
  const samples = past.get(nameOf(link)) ?? [];
  const moved = samples.findLastIndex(({ lag }, i) => !lag || !samples[i - 1]?.lag || lag < samples[i - 1].lag);
  const since = samples.slice(moved);
  return since.length > 10 && since.at(-1).at - since[0].at > 1000 * LAG_MAX_SECONDS;
}

// Elements

function tag(selector, ...children) {
  const [name, ...classes] = selector.split(".");
  const element = document.createElement(name);
  if (classes.length) element.className = classes.join(" ");
  element.append(...children.flat().filter(Boolean));
  return element;
}

function shape(name, attributes, ...children) {
  const element = document.createElementNS("http://www.w3.org/2000/svg", name);
  for (const [key, value] of Object.entries(attributes)) element.setAttribute(key, value);
  element.append(...children);
  return element;
}

/** Replaces only what has changed, so that a selection and a screen reader's place stay. */
function show(id, children) {
  const parent = document.getElementById(id);
  const wanted = children.filter(Boolean);
  wanted.forEach((child, i) => {
    const old = parent.childNodes[i];
    if (!old) parent.append(child);
    else if (!old.isEqualNode(child)) old.replaceWith(child);
  });
  while (parent.childNodes.length > wanted.length) parent.lastChild.remove();
}

const prose = (text) => text.split("`").map((part, i) => (i % 2 ? tag("code", part) : part));
const fact = (name, value, tone) => tag("div", tag("dt", name), tag("dd", tone ? tag(`b.${tone}`, value) : value));

function plot(samples, peak) {
  const end = samples.at(-1).at;
  const span = Math.max(end - samples[0].at, PLOT_MS.least);
  const steps = samples.map(({ at, lag }, i) => {
    if (lag === null) return "";
    const joined = i > 0 && samples[i - 1].lag !== null && at - samples[i - 1].at < GAP_MS;
    return `${joined ? "L" : "M"}${(100 - (100 * (end - at)) / span).toFixed(1)} ${(29 - (27 * lag) / (peak || 1)).toFixed(1)}h0`;
  });
  const label = `lag of the last ${time(span / 1000)}, at most ${bytes(peak)}`;
  return shape("svg", { viewBox: "0 0 100 30", preserveAspectRatio: "none", role: "img", "aria-label": label },
    shape("path", { d: steps.join("") }));
}

// Sections

function showSummary(tone, verdict, findings, node) {
  document.title = [verdict, node, "SynapseDB"].filter(Boolean).join(" · ");
  show("verdict", [tag(`b.${tone}`, verdict)]);
  show("findings", findings.map(({ tone, what, hint, effects = [] }) =>
    tag(`li.${tone}`, tag("b", tone === "bad" ? "Problem: " : "Warning: "), prose(what),
      hint && tag("p", "What to do: ", prose(hint)),
      effects.length && tag("p", tag("small", "With it: ", prose(effects.join(" · ")))))));
}

function nodeCard(member, status) {
  const own = member.node === status.node;
  const blocked = status.peers.some((peer) => peer.node === member.node && peer.problems.length);
  const state = blocked ? "degraded" : member.drained && member.state === "alive" ? "drained" : own ? status.state : member.state;
  const tone = { alive: "good", streaming: "good", failed: "bad", stopped: "bad", degraded: "bad" }[state] ?? "warn";
  const notes = [member.address, own && "this node", member.node === status.writer?.node && "writer",
    member.node === status.membership.leader && "metadata leader"];
  return tag(`li.${tone}`, tag("p.pair", tag("b", member.node), tag(`b.${tone}`, state)), tag("small", notes.filter(Boolean).join(" · ")));
}

function otherNodeCard({ node, cell, status }, { membership }) {
  const member = membership.other_cells[cell]?.find((it) => it.node === node);
  const state = member?.drained ? "drained" : status?.state ?? member?.state ?? "unknown";
  const tone = { alive: "good", streaming: "good", failed: "bad", stopped: "bad", degraded: "bad" }[state] ?? "warn";
  const notes = [member?.address, `cell ${cell}`, status?.is_writer && "writer", node === membership.leader && "metadata leader"];
  return tag(`li.${tone}`, tag("p.pair", tag("b", node), tag(`b.${tone}`, state)), tag("small", notes.filter(Boolean).join(" · ")));
}

const factsCard = (name, state, tone, ...facts) =>
  tag(`li.${tone}`, tag("p.pair", tag("b", name), tag(`b.${tone}`, state)), tag("dl", facts));

function writerCard({ node, since, epoch }, { cell, members }) {
  return factsCard(`Writer of ${cell}`, node ?? "none", node ? "good" : "bad",
    node && fact("Known here since", new Date(since).toLocaleString()),
    fact("Epoch", number(epoch)),
    members.length === 1 && fact("Failover", "none, with one node", "warn"));
}

function quorumCard({ quorum, degraded }, { members, cell }, down) {
  const there = members.filter((member) => ["alive", "suspect"].includes(member.state)).length;
  const [state, tone] = quorum === null ? ["not set up here", "plain"] : degraded ? ["commits go on without it", "bad"]
    : there < quorum ? ["too few nodes", "bad"] : down.length ? [`none in ${down.join(", ")}`, "bad"] : ["enough nodes", "good"];
  return factsCard("Quorum", state, tone,
    quorum !== null && fact("A quorum commit needs", counted(quorum, "node")),
    fact(`Nodes of ${cell} that answer`, `${there} of ${members.length}`));
}

function portCard(port, paused, down) {
  const [state, tone] = paused ? ["paused", "warn"] : !port.serves ? ["does not serve", "bad"]
    : down.length ? [`${down.join(", ")} down`, "bad"] : ["serves", "good"];
  return factsCard(`Pools of the ${port.port} port`, state, tone,
    fact("Clients", `${number(port.clients)}, ${number(port.active)} active`),
    fact("Waiting", port.waiting ? `${number(port.waiting)}, up to ${time(port.longest_wait_seconds)}` : "0", port.waiting && "warn"),
    fact("Server connections", number(port.servers)));
}

function servingCards({ writer, endpoint, membership }, down) {
  if (!writer) return [];
  const ports = endpoint?.ports.map((port) => portCard(port, endpoint.paused, down)) ?? [];
  return [writerCard(writer, membership), quorumCard(writer, membership, down), ...ports];
}

/** The numbers in a text like 0-15,32. */
function shardsOf(text) {
  return (text?.match(/\d+(-\d+)?/g) ?? []).flatMap((range) => {
    const [first, last = first] = range.split("-").map(Number);
    return Array.from({ length: last - first + 1 }, (_, i) => first + i);
  });
}

const square = (index, more = "") => tag(`span.shard.fill${index % FILLS}${more}`, String(index + 1));

function cellCard(cell, index) {
  const tone = cell.error ? "bad" : cell.added === false ? "warn" : "good";
  const state = cell.error ? "no answer" : cell.added === false ? "not added" : counted(shardsOf(cell.shards).length, "shard");
  const nodes = cell.nodes.map((node) => (node === cell.writer ? `${node} (writer)` : node));
  const { moving, progress, usage } = cell;
  return tag(`li.${tone}`,
    tag("p.pair", tag("span", square(index), " ", tag("b", cell.name)), tag(`b.${tone}`, state)),
    tag("small", nodes.join(" · ")),
    tag("dl",
      usage && fact("Size", bytes(usage.bytes)),
      usage && fact("Load", `${number(usage.writes_per_second)} writes/s, ${number(usage.active)} active`),
      nodes.length === 1 && fact("Failover", "none, with one node", "warn")),
    moving && tag("p", [`${counted(shardsOf(moving.shards).length, "shard")} from ${moving.source} to ${moving.target}: ${progress.doing ?? moving.stage}`,
      progress.sends && `${bytes(progress.bytes)} sent`].filter(Boolean).join(", ")));
}

function shardMap(cells) {
  const moving = new Set(cells.flatMap((cell) => shardsOf(cell.moving?.shards)));
  const owners = new Map(cells.flatMap((cell, index) => shardsOf(cell.shards).map((shard) => [shard, index])));
  return Array.from({ length: SHARDS }, (_, shard) => {
    const index = owners.get(shard);
    const element = index === undefined ? tag("span.shard.lost", "?") : square(index, moving.has(shard) ? ".moves" : "");
    element.title = `shard ${shard}: ${cells[index]?.name ?? "no cell answers for it"}`;
    return element;
  });
}

/** What the map shows, for those who do not see it. */
function shardMapText(cells) {
  const served = new Set(cells.flatMap((cell) => shardsOf(cell.shards)));
  const has = cells.map(({ name, shards, error }) => `Cell ${name} ${error ? "does not answer" : shardsOf(shards).length ? `has shards ${shards}` : "has no shards"}.`);
  // Both cells of a move name it.
  const moves = new Set(cells.filter((cell) => cell.moving).map(({ moving }) => `Shards ${moving.shards} move from ${moving.source} to ${moving.target}.`));
  const lost = served.size < SHARDS && `No cell answers for ${counted(SHARDS - served.size, "shard")}.`;
  return ["Map of shards.", ...has, ...moves, lost].filter(Boolean).join(" ");
}

function linkCard(link) {
  const samples = past.get(nameOf(link));
  const peak = Math.max(...samples.map(({ lag }) => lag ?? 0));
  const flows = ["", "connected"].includes(link.state);
  const tone = link.state === "stopped" ? "bad" : flows && !link.waits && link.lag !== null ? "good" : "warn";
  const behind = link.lag === null ? "lag unknown" : link.lag ? `${bytes(link.lag)}${link.age ? `, ${time(link.age)}` : ""}` : "caught up";
  return tag(`li.${tone}`,
    tag("p.pair", tag("span", tag("b", nameOf(link)), " ", !flows && tag(`b.${tone}`, link.state)), tag("span", behind)),
    plot(samples, peak),
    tag("small", `peak ${bytes(peak)}`),
    link.waits && tag("p", `${link.to} ${link.waits}`));
}

function conflictFacts({ conflicts, displaced, orphans }) {
  const tables = Object.entries(conflicts.by_table).sort(([, a], [, b]) => b - a);
  const rest = tables.splice(TABLES_MAX);
  const standing = orphans.waiting + orphans.reported + orphans.displaced;
  return [
    fact("Resolved", `${number(conflicts.total)} (${conflicts.per_second.toFixed(1)}/s)`),
    ...tables.map(([table, count]) => fact(tag("code", table), number(count))),
    rest.length && fact(counted(rest.length, "other table"), number(rest.reduce((sum, [, count]) => sum + count, 0))),
    fact("Displaced rows", number(displaced), displaced && "warn"),
    fact("Orphans", number(standing), standing && "warn"),
    fact("Orphans repaired", number(orphans.restored + orphans.deleted)),
  ];
}

function archiveFacts(archive) {
  if (!archive) return [fact("Store", prose("none: see `[archive]`"))];
  const { listed, age_seconds: age, running } = archive.backup;
  const newest = age !== null ? `${time(age)} ago` : listed ? "none" : "not known yet";
  return [
    fact("Last backup", newest, (age === null || age > BACKUP_MAX_SECONDS) && "warn"),
    running && fact("Running backup", running.total_bytes ? `${bytes(running.read_bytes)} of ${bytes(running.total_bytes)}` : "checkpoint"),
    fact("WAL archived up to", archive.durable_lsn),
    archive.error && fact("Archiving", "stopped", "bad"),
    fact("Not archived yet", bytes(archive.lag_bytes)),
    fact("WAL kept for its slot", archive.retained_bytes === null ? "unknown" : bytes(archive.retained_bytes)),
    fact("Gaps", number(archive.gaps), archive.gaps && "bad"),
    fact("Store", archive.store),
  ];
}

function otherArchiveFact({ node, archive }) {
  const age = archive.backup_age_seconds;
  const backup = age === null ? "no backup" : `backup ${time(age)} ago`;
  return fact(`On ${node}`, `${backup}, ${bytes(archive.lag_bytes)} behind`, (age === null || age > BACKUP_MAX_SECONDS) && "warn");
}

function nodeFacts(status) {
  const certificate = (name, date) => {
    const left = secondsUntil(date);
    return left > 0 ? fact(name, `${time(left)} left`, left < CERTIFICATE_MIN_SECONDS && "warn") : fact(name, "expired", "bad");
  };
  return [
    fact("Journal", `${bytes(status.journal_bytes)} of ${bytes(status.journal_limit_bytes)}`),
    fact("WAL kept for the slot", status.slot.wal_status ? bytes(status.slot.retained_bytes) : "unknown"),
    certificate("Certificate", status.certificates.node_expires),
    certificate("Authority", status.certificates.authority_expires),
    fact("synapsed", `${status.version}, ${bytes(status.memory_bytes)}`),
    fact("PostgreSQL", status.pg_version || "unknown"),
  ];
}

function showStatus(status) {
  const [found, down] = [findings(status), cellsDown(status)];
  const problems = found.filter(({ tone }) => tone === "bad").length;
  const warnings = found.length - problems;
  const verdict = [problems && counted(problems, "problem"), warnings && counted(warnings, "warning")].filter(Boolean).join(", ");
  showSummary(problems ? "bad" : warnings ? "warn" : "good", verdict || "All is well", found, status.node);
  show("whose", [new Text(`cluster ${status.cluster}, seen from ${status.node}`)]);
  show("updated", [new Text(`as of ${new Date().toLocaleTimeString()}`)]);
  show("nodes", [...status.membership.members.map((member) => nodeCard(member, status)), ...status.other_nodes.map((it) => otherNodeCard(it, status))]);
  document.getElementById("endpoints").hidden = !status.writer;
  show("serving", servingCards(status, down));
  // The daemon knows of failed nodes before its question to their cell has run out of time.
  const cells = status.sharding?.cells.map((it) => (down.includes(it.name) ? { ...it, error: true, shards: null, usage: null } : it)) ?? [];
  document.getElementById("sharding").hidden = !cells.length;
  show("cells", cells.map(cellCard));
  show("shards", cells.length ? shardMap(cells) : []);
  document.getElementById("shards").setAttribute("aria-label", shardMapText(cells));
  document.getElementById("unseen").hidden = !links(status).some((link) => link.state === "out of sight");
  show("links", links(status).length ? links(status).map(linkCard) : [tag("li", prose("No peers yet: `synapsectl node add NAME`"))]);
  show("conflicts", conflictFacts(status));
  show("archive", [...archiveFacts(status.archive), ...others(status).filter((it) => it.archive).map(otherArchiveFact)]);
  show("node", nodeFacts(status));
}

// The loop

let paused = false;
document.getElementById("pause").addEventListener("click", ({ target }) => {
  paused = !paused;
  target.textContent = paused ? "Resume" : "Pause";
  if (paused) {
    document.title = "Paused · SynapseDB";
    show("verdict", [tag("b.warn", "Paused")]);
  }
});

async function refresh() {
  try {
    const answer = await fetch("v1/status", { cache: "no-store", signal: AbortSignal.timeout(PATIENCE_MS) });
    if (!answer.ok) throw new Error(`HTTP ${answer.status}`);
    const status = await answer.json();
    record(links(status), Date.now());
    if (paused) return;
    showStatus(status);
    document.body.classList.remove("stale");
  } catch (error) {
    for (const samples of past.values()) samples.at(-1).lag = null;
    document.body.classList.add("stale");
    showSummary("bad", "No answer", [{
      tone: "bad",
      what: `the daemon does not answer (${error.message}), so the figures below are old`,
      hint: "see whether `synapsed` runs, or open the page of another node",
    }]);
  } finally {
    setTimeout(refresh, EVERY_MS);
  }
}
refresh();
