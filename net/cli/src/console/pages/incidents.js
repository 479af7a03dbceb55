// Turns the documents of the API into incidents: what is broken, since when, what is at risk, and what helps.
// It has no access to the page or the network.

import { plural } from "/common.js";

const list = (names) => names.slice(0, 3).join(", ") + (names.length > 3 ? ` and ${names.length - 3} more` : "");

/** Quotes a word for a POSIX shell, because the operator will paste the command. */
const quoted = (word) => (/^\w[\w.:/-]*$|^\/[\w./-]*$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);

/** A group lags if its oldest unread record is this old, or a tenth as old with many records behind it. */
const LAG_SECONDS = 300;
const LAG_RECORDS = 1000;
const isLagging = (it) =>
  it.lag_seconds >= LAG_SECONDS || (it.lag_seconds >= LAG_SECONDS / 10 && it.lag >= LAG_RECORDS);

/** A consumer that has read up to an open transaction may be this far before it, because markers take offsets too. */
const MARKERS_MAX = 10;

/** Matches a partition's fault that is about the object store. The name of the topic comes before the first colon. */
const OBJECT_FAULT = /:.* objects? /;

/**
 * Returns the commands that read the log of the node on `host` and start it. They assume that it runs as this node does,
 * and are missing if that is not known.
 */
export function service(manager, host) {
  if (manager === "systemd") return { log: "journalctl -u riverrun -n 50", start: "systemctl restart riverrun" };
  if (manager === "container") return { log: "docker logs --tail 50 CONTAINER", start: "docker restart CONTAINER" };
  if (manager !== "kubernetes") return {};
  // The host name of a StatefulSet's pod begins with the name of the pod.
  const pod = host?.match(/^([a-z][a-z0-9-]*-\d+)(\.|$)/)?.[1] ?? "POD";
  return { log: `kubectl logs ${pod} --previous --tail 50`, start: `kubectl describe pod ${pod}` };
}

const startAdvice = (manager, what) =>
  manager === "kubernetes" ? `See why Kubernetes has not started ${what}` : `Start ${what}`;

/** The title and the first step for each fault that a running node reports. */
const FAULTS = {
  hung_shard: ["has a hung shard", "It exits by itself; read its log"],
  hung_disk: ["has a hung disk", "Look for disk errors", "dmesg --level err,warn"],
  slow_disk: ["has a slow disk", "Check the latency of its disks", "iostat -x 1"],
  broken_link: ["has a broken link", "Try large packets to the other node", "ping -M do -s 8972 OTHER_NODE"],
  slow_follower: ["is slow to replicate", "Check the latency of its links and disks", "iostat -x 1"],
  no_metadata: ["cannot be reached by other nodes", "Check the firewall for cluster.listen", "nft list ruleset"],
  no_authorizer: ["has no authorizer", "Set authorizer.class.name, and restart it", "riverrun config check FILE"],
  unprotected: ["lacks a protection", "Add the settings of the others, and restart it", "riverrun cluster health"],
};

/** Names the transaction of a partition in a group's `held_back`. Only its producer identifies it for certain. */
export function transactionName({ transactional_id: id, producer_id: producer }) {
  if (id === null) return producer === null ? "unknown" : `of producer ${producer}`;
  return producer === null ? `${id} (probably)` : id;
}

/** Returns a command that ends with a name, which may look like an option. */
const withName = (run, command, name) =>
  name.startsWith("-") ? `${run(command)} -- ${quoted(name)}` : run(`${command} ${quoted(name)}`);

export const LOST_CAUSE = "Retention or a trim deleted records before the group had read them.";
export const LOST_REMEDY = "To lose no more, start or add consumers, or raise the topic's retention";
export const BEYOND_CAUSE =
  "The log was truncated, or a client committed a wrong offset. The group can miss the next records.";
export const BEYOND_REMEDY = "Stop the group's consumers, and reset its offsets";

/** Returns the incidents of a group whose offsets are not in their logs. */
function offsetIncidents({ group, partitions, lost_records: lost, beyond_end_records: beyond }, run) {
  const topics = (field) => [...new Set(partitions.filter((it) => it[field] > 0).map((it) => it.topic))];
  const option = (topic) => `--topic${topic.startsWith("-") ? "=" : " "}${quoted(topic)}`;
  const find = ["Find the partitions", withName(run, "group lag", group)];
  const found = [];
  if (lost > 0) {
    const names = topics("lost_records");
    found.push({
      id: `lost ${group}`,
      title: `Group ${group} has lost ${plural(lost, "record")} of ${list(names)}`,
      risk: `${LOST_CAUSE} This notice ends when the group commits an offset after them.`,
      steps: [
        find,
        [LOST_REMEDY, run(`config set ${option(names[0])} retention.ms=DURATION retention.bytes=SIZE`)],
        ["If the group is no longer used", withName(run, "group delete", group)],
      ],
    });
  }
  if (beyond > 0) {
    const names = topics("beyond_end_records");
    found.push({
      id: `beyond ${group}`,
      isWarning: true,
      title: `Group ${group} is ${plural(beyond, "record")} beyond the end of ${list(names)}`,
      risk: BEYOND_CAUSE,
      steps: [find, [BEYOND_REMEDY, withName(run, `group reset ${option(names[0])} --to-datetime TIME`, group)]],
    });
  }
  return found;
}

/** Returns the incident of a group, or nothing if it keeps up. */
function groupIncident(group, run, isRestricted) {
  // Young transactions come and go. One of unknown age counts only if the group has reached it.
  const isLasting = (it) => (it.open_ms === null ? it.readable <= MARKERS_MAX : it.open_ms / 1000 >= LAG_SECONDS / 10);
  const [oldest] = group.held_back.filter(isLasting).sort((one, other) => other.open_ms - one.open_ms);
  // The lag of a partition without a committed offset is unknown.
  const known = group.partitions.reduce((sum, it) => sum + it.lag, 0);
  const lag = Math.max(known, oldest ? group.held_back_records : 0);
  const seconds = Math.max(group.lag_seconds, (oldest?.open_ms ?? 0) / 1000);
  if (!isLagging({ lag, lag_seconds: seconds })) return [];
  const isIdle = group.members?.length === 0;
  const isSlow = group.held_back_records < lag / 2;
  const incident = {
    id: `group ${group.group}`,
    isWarning: true,
    title: `Group ${group.group} lags by ${plural(lag, "record")}`,
    seconds,
    steps: [
      [
        isIdle ? "Start the group's consumers, and watch the lag" : "Find the slow partitions",
        withName(run, "group lag", group.group),
      ],
      ...(isIdle ? [["If it is no longer used", withName(run, "group delete", group.group)]] : []),
    ],
  };
  const risk = [];
  if (isIdle || isSlow)
    risk.push(isIdle ? "The group has no running consumer." : "The group's consumers do not keep up.");
  if (oldest) {
    const name =
      oldest.transactional_id === null && oldest.producer_id === null
        ? "a transaction"
        : `the transaction ${transactionName(oldest)}`;
    // An abort discards records, so it is advised only if the transaction is the cause.
    const isCause = !isIdle && !isSlow;
    if (isCause) {
      incident.title += `, held back by ${name}`;
      incident.steps = transactionSteps(oldest, run);
    }
    risk.push(
      `${isCause ? "Consumers" : "Also, consumers"} with read_committed cannot read ${oldest.topic} partition ${oldest.partition} from offset ${oldest.stable_offset} on while ${isCause ? "that transaction" : name} is open.`,
    );
    if (oldest.transactional_id === null && isRestricted)
      risk.push("To see its name, you need the permission Describe on its transactional ID.");
  }
  risk.push("Retention may delete records before the group has read them.");
  return [{ ...incident, risk: risk.join(" ") }];
}

function transactionSteps({ topic, transactional_id: id, producer_id: producer, state }, run) {
  const find = ["Find the transaction", run(`txn list --topic${topic.startsWith("-") ? "=" : " "}${quoted(topic)}`)];
  if (id === null || producer === null) return [find];
  if (state !== "Ongoing")
    return [["Its outcome is decided, so find the partition that lacks its marker", run("cluster health")]];
  return [
    ["Restart the transaction's producer, or wait for its timeout", withName(run, "txn describe", id)],
    ["Only if its records may be discarded", withName(run, "txn abort", id)],
  ];
}

/** Rejected requests are an incident for this long after the last one. */
const REJECTED_SECONDS = 300;
const REJECTED_INCIDENTS_MAX = 5;

/** What the most common errors mean. */
const REJECTIONS = {
  INVALID_TIMESTAMP:
    "The records' timestamps are too far from the broker's clock. Fix the producer's clock, or set message.timestamp.type=LogAppendTime on the topic.",
  INVALID_RECORD: "The records are not valid for the topic. For example, a compacted topic needs keys.",
  MESSAGE_TOO_LARGE: "The batches exceed the topic's max.message.bytes.",
  NOT_ENOUGH_REPLICAS: "The topic has fewer in-sync replicas than min.insync.replicas.",
  OFFSET_OUT_OF_RANGE: "A consumer asks for records that were deleted, or that do not exist.",
  TOPIC_AUTHORIZATION_FAILED: "No ACL allows the client's user to do this.",
};

/** Sums the rejected requests of all nodes for each topic and cause, the most recent first. */
export function rejections(nodes) {
  const sums = new Map();
  for (const it of nodes.flatMap((node) => node.rejected ?? [])) {
    const id = `rejected ${it.topic} ${it.api} ${it.error}`;
    const known = sums.get(id) ?? { ...it, id, count: 0 };
    sums.set(id, { ...known, count: known.count + it.count, age_seconds: Math.min(known.age_seconds, it.age_seconds) });
  }
  // Ages that differ by a few seconds must not reorder the rows at each refresh.
  const minutes = (it) => Math.floor(it.age_seconds / 60);
  return [...sums.values()].sort((one, other) => minutes(one) - minutes(other) || other.count - one.count);
}

function rejectionIncidents(nodes, run, manager) {
  const recent = rejections(nodes).filter((it) => it.age_seconds < REJECTED_SECONDS);
  return recent.slice(0, REJECTED_INCIDENTS_MAX).map((it) => ({
    id: it.id,
    isWarning: true,
    title: `${it.api} requests${it.topic ? ` for ${it.topic}` : ""} are rejected with ${it.error}`,
    risk: [
      Object.hasOwn(REJECTIONS, it.error) && REJECTIONS[it.error],
      it.api === "Produce" && "A producer that ignores the error loses these records.",
      `The nodes have rejected ${plural(it.count, "request")}, the last one ${Math.round(it.age_seconds)} s ago.`,
    ]
      .filter(Boolean)
      .join(" "),
    steps: [
      ["Find the client with this error", run("clients")],
      ["Read the exact reason in the log of the partition's leader", service(manager).log],
    ],
  }));
}

/** Builds what `incidents` needs of `/api/live` from `/api/cluster`, for a user who may not read the former. */
export function liveOf(node, { brokers, health }) {
  const number = (kind) => health.problems.filter((it) => it.kind === kind).length;
  const cluster = {
    stale_seconds: null,
    nodes: brokers.map(({ id, host, fenced }) => ({ id, host, fenced, broker: true })),
    offline_partitions: number("leaderless"),
    under_replicated_partitions: number("under_replicated"),
    low_disk_seconds: {},
  };
  return { node, cluster, disks: [], faults: [] };
}

/**
 * Returns the incidents, most urgent first. Each has a stable `id`, a `title`, a `risk`, `steps` as pairs of advice and
 * an optional command, and the `seconds` that it has lasted if a node knows them.
 *
 * `live` is the document of the node that serves the page. The others may be old or missing.
 */
export function incidents({ live, problems, nodes, groups, broker, session }) {
  const { cluster, service_manager: manager } = live;
  const login = session.user === null ? "" : " --command-config FILE";
  const run = (command) => `riverrun ${command}${broker ? ` -b ${quoted(broker)}` : ""}${login}`;
  const ofKind = (...kinds) => problems.filter((it) => kinds.includes(it.kind));
  const topics = (...kinds) => [...new Set(ofKind(...kinds).map((it) => it.topic))];
  const named = (names) => (names.length > 0 ? ` (${list(names)})` : "");
  const found = [];

  const isStale = cluster.stale_seconds !== null;
  const unreachable = new Set(ofKind("broker_unreachable").map((it) => it.broker));
  if (isStale) {
    const silent = (id) => unreachable.has(id) || nodes.find((it) => it.node === id)?.down;
    const missing = cluster.voters.filter((id) => id !== live.node && silent(id));
    const needed = Math.floor(cluster.voters.length / 2) + 1;
    const voters = `It needs ${needed} of the voters ${cluster.voters.join(", ")}`;
    found.push({
      id: "quorum",
      title: `The controller quorum is lost, or node ${live.node} is cut off from it`,
      seconds: cluster.stale_seconds,
      risk: `${voters}${missing.length > 0 ? `; no response from ${list(missing)}` : ""}. No leader can be elected, and writes with acks=all fail wherever an in-sync replica is down. Acknowledged records remain on the disks.`,
      steps: [
        [
          startAdvice(manager, missing.length > 0 ? `nodes ${list(missing)}` : "the other voters"),
          service(manager).start,
        ],
        ["If they are running, check the network", "riverrun doctor --config FILE"],
        ["Only if a majority is lost for good", "riverrun recover-quorum --help"],
      ],
    });
  }

  const down = cluster.nodes.filter((it) => it.fenced);
  const downSeconds = down.length > 0 ? Math.max(...down.map((it) => it.fenced_seconds ?? 0)) || undefined : undefined;
  if (cluster.offline_partitions > 0) {
    const names = topics("leaderless");
    found.push({
      id: "offline",
      title: `${plural(cluster.offline_partitions, "partition")} without a leader${named(names)}`,
      seconds: downSeconds,
      risk: "They can be neither read nor written until one of their in-sync replicas returns.",
      steps: [
        ["Find the nodes that hold them, and start one", withName(run, "topic describe", names[0] ?? "TOPIC")],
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
    const { log, start } = service(manager, node.host);
    if (node.fault?.cause === "missing_claim") {
      found.push({
        id: `claim ${node.id}`,
        title: `Node ${node.id} has stopped tiering`,
        seconds: node.fault.seconds ?? undefined,
        risk: `Cause: ${node.fault.reason}. The node uploads no tiered records, so its disks fill up.`,
        steps: [
          ["Check that all nodes have the same remote.storage.url", "riverrun config check FILE"],
          ["Only if the cluster was started from backups", "riverrun recover-quorum --help"],
        ],
      });
      continue;
    }
    if (Object.hasOwn(FAULTS, node.fault?.cause)) {
      const [title, advice, command = log] = FAULTS[node.fault.cause];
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
        [`Read its log to see why it stopped, on ${node.host ?? "its machine"}`, log],
        [startAdvice(manager, "it again"), start],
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

  const reported = ofKind("log_directory_offline", "partition_faulty");
  const isReported = (fault) => reported.some((it) => fault.startsWith(`${it.topic} partition ${it.partition}: `));
  const damage = [...reported.map((it) => it.message), ...live.faults.filter((it) => !isReported(it))];
  if (damage.length > 0) {
    const isRemote = damage.every((it) => OBJECT_FAULT.test(it));
    const topic = isRemote ? undefined : reported.find((it) => it.topic)?.topic;
    found.push({
      id: "storage",
      title: "Stored records cannot be read or written",
      risk: list([...new Set(damage)]),
      steps: [
        [`List the affected ${isRemote ? "objects" : "files"}`, run("cluster health -o json")],
        ...(isRemote ? [] : [["Look for disk errors on that node", "dmesg --level err,warn"]]),
        ...(topic ? [["Check and compare all replicas", run(`topic verify ${topic}`)]] : []),
      ],
    });
  }
  const mirrors = ofKind("mirror_stale").map((it) => it.topic);
  if (mirrors.length > 0) {
    found.push({
      id: "mirrors",
      isWarning: true,
      title: "A copier has stopped or lags",
      risk: `A failover would lose what these mirrors lack: ${list(mirrors)}`,
      steps: [["Compare them with their source", run("mirror status --source HOST:PORT")]],
    });
  }
  for (const it of ofKind("few_replicas")) {
    found.push({
      id: `factor ${it.topic}`,
      isWarning: true,
      title: `${it.topic} has ${plural(it.replicas, "replica")} instead of ${it.wanted}`,
      risk: "Its records survive fewer failures than configured.",
      steps: [["Add replicas", run(`topic reassign ${it.topic} --replication ${it.wanted}`)]],
    });
  }
  found.push(...rejectionIncidents(nodes, run, manager));
  found.push(...groups.flatMap((it) => offsetIncidents(it, run)));
  found.push(...groups.flatMap((it) => groupIncident(it, run, session.restricted)));
  return found.sort((one, other) => Boolean(one.isWarning) - Boolean(other.isWarning));
}
