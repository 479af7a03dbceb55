// Turns the documents of the API into incidents: what is broken, since when, what is at risk, and what helps.
// It has no access to the page or the network.

const plural = (number, word) => `${number.toLocaleString("en")} ${word}${number === 1 ? "" : "s"}`;
const list = (names) => names.slice(0, 3).join(", ") + (names.length > 3 ? ` and ${names.length - 3} more` : "");

/** Quotes a word for a POSIX shell, because the operator will paste the command. */
const quoted = (word) => (/^\w[\w.:/-]*$|^\/[\w./-]*$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);

/** A group lags if its oldest unread record is this old, or a tenth as old with many records behind it. */
const LAG_SECONDS = 300;
const LAG_RECORDS = 1000;
const isLagging = (it) =>
  it.lag_seconds >= LAG_SECONDS || (it.lag_seconds >= LAG_SECONDS / 10 && it.lag >= LAG_RECORDS);

const restart = (where) => [
  [`See why it stopped, on ${where}`, "journalctl -u riverrun -n 50"],
  ["Start it again", "systemctl restart riverrun"],
];

/** The title and the first step for each fault that a running node reports. */
const FAULTS = {
  hung_shard: ["has a hung shard", "It exits by itself; read its log", "journalctl -u riverrun -n 50"],
  hung_disk: ["has a hung disk", "Look for disk errors", "dmesg --level err,warn"],
  slow_disk: ["has a slow disk", "Check the latency of its disks", "iostat -x 1"],
  no_metadata: ["cannot be reached by other nodes", "Check the firewall for cluster.listen", "nft list ruleset"],
};

/**
 * Returns the incidents, most urgent first. Each has a stable `id`, a `title`, a `risk`, `steps` as pairs of advice and
 * command, and the `seconds` that it has lasted if a node knows them.
 *
 * `live` is the document of the node that serves the page. The others may be old or missing.
 */
export function incidents({ live, problems, nodes, groups, broker }) {
  const { cluster } = live;
  const run = (command) => `riverrun ${command}${broker ? ` -b ${quoted(broker)}` : ""}`;
  const ofKind = (...kinds) => problems.filter((it) => kinds.includes(it.kind));
  const topics = (...kinds) => [...new Set(ofKind(...kinds).map((it) => it.topic))];
  const named = (names) => (names.length > 0 ? ` (${list(names)})` : "");
  const found = [];

  const isStale = cluster.stale_seconds !== null;
  const unreachable = new Set(ofKind("broker_unreachable").map((it) => it.broker));
  if (isStale) {
    const silent = (id) => unreachable.has(id) || nodes.find((it) => it.node === id)?.isDown;
    const missing = cluster.voters.filter((id) => id !== live.node && silent(id));
    const needed = Math.floor(cluster.voters.length / 2) + 1;
    const voters = `It needs ${needed} of the voters ${cluster.voters.join(", ")}`;
    found.push({
      id: "quorum",
      title: `The controller quorum is lost, or node ${live.node} is cut off from it`,
      seconds: cluster.stale_seconds,
      risk: `${voters}${missing.length > 0 ? `; no response from ${list(missing)}` : ""}. No leader can be elected, and writes with acks=all fail wherever an in-sync replica is down. Acknowledged records remain on the disks.`,
      steps: [
        [`Start ${missing.length > 0 ? `nodes ${list(missing)}` : "the other voters"}`, "systemctl restart riverrun"],
        ["If they are running, check the network", "riverrun doctor --config /etc/riverrun/node.toml"],
        ["Only if a majority is lost for good", "riverrun recover-quorum --help"],
      ],
    });
  }

  const down = cluster.nodes.filter((it) => it.fenced);
  const downSeconds = down.length > 0 ? Math.max(...down.map((it) => it.fenced_seconds ?? 0)) : undefined;
  if (cluster.offline_partitions > 0) {
    const names = topics("leaderless");
    found.push({
      id: "offline",
      title: `${plural(cluster.offline_partitions, "partition")} without a leader${named(names)}`,
      seconds: downSeconds,
      risk: "They can be neither read nor written until one of their in-sync replicas returns.",
      steps: [
        ["Find the nodes that hold them, and start one", run(`topic describe ${names[0] ?? "TOPIC"}`)],
        ["Only if those disks are lost for good", "riverrun topic recover --help"],
      ],
    });
  }

  const disks = new Map();
  for (const it of nodes.filter((node) => node.disk_full)) disks.set(it.node, { isFull: true });
  for (const it of ofKind("log_directory_full")) disks.set(it.broker, { isFull: true, path: it.path });
  const [low] = Object.entries(cluster.low_disk_seconds);
  if (low || live.disk_full) {
    const known = disks.get(live.node);
    const path = low?.[0] ?? known?.path ?? live.disks[0]?.directory;
    disks.set(live.node, { isFull: live.disk_full || known?.isFull, path, seconds: low?.[1] });
  }
  for (const [node, { isFull, path, seconds }] of disks) {
    found.push({
      id: `disk ${node}`,
      isWarning: !isFull,
      title: `The disk of node ${node} is ${isFull ? "full" : "almost full"}`,
      seconds,
      risk: `${isFull ? "The node rejects" : "Once it is full, the node rejects"} writes. Partitions without another in-sync replica cannot be written. Stored records are safe, and writes resume when there is space.`,
      steps: [
        [`Free or add space on node ${node}`, `df -h${path ? ` ${quoted(path)}` : ""}`],
        ["Or delete old records of a large topic", run("topic trim TOPIC --before @-24h")],
      ],
    });
  }

  const blocked = ofKind("under_min_in_sync");
  const redundancy = [
    cluster.under_replicated_partitions > 0 &&
      `${plural(cluster.under_replicated_partitions, "partition")} under-replicated${named(topics("under_replicated"))}.`,
    blocked.length > 0 && `${blocked.length} reject writes with acks=all${named(topics("under_min_in_sync"))}.`,
    cluster.last_copy_partitions > 0 &&
      `${cluster.last_copy_partitions} have only one in-sync replica, so another failure takes them offline.`,
  ]
    .filter(Boolean)
    .join(" ");
  for (const node of cluster.nodes) {
    if (Object.hasOwn(FAULTS, node.fault?.cause)) {
      const [title, advice, command] = FAULTS[node.fault.cause];
      found.push({
        id: `node ${node.id}`,
        title: `Node ${node.id} ${title}`,
        seconds: node.fault.seconds ?? undefined,
        risk: `Cause: ${node.fault.reason}. Other replicas take over where they can. ${redundancy}`.trim(),
        steps: [[`${advice}, on ${node.host ?? "its machine"}`, command]],
      });
      continue;
    }
    // Without a quorum, the nodes that do not respond are already named above.
    if (!node.fenced && (isStale || !unreachable.has(node.id))) continue;
    found.push({
      id: `node ${node.id}`,
      title: `Node ${node.id} is ${node.fenced ? "down" : "unreachable"}`,
      seconds: node.fenced_seconds ?? undefined,
      risk: `${node.fault ? `Cause: ${node.fault.reason}. ` : ""}${redundancy || "The cluster has less redundancy."} Do not stop another node until this one is back.`,
      steps: [
        ...restart(node.host ?? "its machine"),
        ["If it is lost for good", run(`cluster ${node.broker ? "drain" : "remove"} ${node.id}`)],
      ],
    });
  }
  if (redundancy && !isStale && !found.some((it) => it.id.startsWith("node"))) {
    found.push({
      id: "replicas",
      isWarning: blocked.length === 0,
      title: "Replicas are out of sync",
      risk: `${redundancy} They catch up by themselves after a restart or a reassignment.`,
      steps: [["If this lasts, look for a slow node", run("top")]],
    });
  }

  const damage = [...ofKind("log_directory_offline", "partition_faulty").map((it) => it.message), ...live.faults];
  if (damage.length > 0) {
    found.push({
      id: "storage",
      title: "Stored records cannot be read or written",
      risk: list([...new Set(damage)]),
      steps: [
        ["List the affected files", run("cluster health")],
        ["Look for disk errors on that node", "dmesg --level err,warn"],
      ],
    });
  }
  for (const it of ofKind("few_replicas")) {
    found.push({
      id: `factor ${it.topic}`,
      isWarning: true,
      title: `${it.topic} has ${plural(it.replicas, "replica")} instead of ${it.wanted}`,
      risk: "Committed offsets survive fewer failures than configured.",
      steps: [["Add replicas", run(`topic reassign ${it.topic} --replication ${it.wanted}`)]],
    });
  }
  for (const it of groups.filter(isLagging)) {
    const isIdle = (it.members ?? []).length === 0;
    found.push({
      id: `group ${it.group}`,
      isWarning: true,
      title: `Group ${it.group} lags by ${plural(it.lag, "record")}`,
      seconds: it.lag_seconds,
      risk: `${isIdle ? "It has no running consumer." : "Its consumers do not keep up."} Retention may delete records before the group has read them.`,
      steps: [
        [
          isIdle ? "Start its consumers, and watch the lag" : "Find the slow partitions",
          run(`group lag ${quoted(it.group)}`),
        ],
        ...(isIdle ? [["If it is no longer used", run(`group delete ${quoted(it.group)}`)]] : []),
      ],
    });
  }
  return found.sort((one, other) => Boolean(one.isWarning) - Boolean(other.isWarning));
}
