// The operator's screens: audit log, storage, cluster health and a whole server's state.
import { useState } from "preact/hooks";
import { useResource } from "../common/api.js";
import {
  Badge,
  Command,
  Empty,
  Field,
  Header,
  html,
  Icon,
  IconButton,
  Loaded,
  Select,
  Summary,
  Table,
} from "../common/components.js";
import {
  capitalize,
  formatDate,
  formatDateTime,
  formatDuration,
  formatPeriod,
  formatSize,
  plural,
} from "../common/format.js";
import { useFreshResource } from "../common/freshness.js";
import { Pages } from "../common/paging.js";
import { hasEnded, RoomNote } from "../rooms/name.js";

const HEALTH_INTERVAL_MS = 2000;
const BACKUP_INTERVAL_MS = 10_000;
const FIRST_STORAGE_INTERVAL_MS = 1000;
const STORAGE_INTERVAL_MS = 30_000;
const CERTIFICATE_WARNING_SECONDS = 30 * 86400;
const REPLICA_TONES = { intact: "good", rebuilding: "warn", damaged: "bad" };

const AuditEntries = ({ entries, first, page_size, total, nodes, onPage }) =>
  total
    ? html`
    <${Table} label="Audit entries" columns=${["Time", "Actor", "Action", "Outcome", "From"]}>
      ${entries.map(
        (entry) => html`
        <tr key="${entry.node} ${entry.number}">
          <td>${formatDateTime(entry.at)}</td>
          <td class="wrap"><strong>${entry.actor}</strong> ${entry.device && html`<small>using ${entry.device}</small>`}</td>
          <td class="wrap wide">
            <strong title=${entry.action}>${entry.description}</strong> ${entry.target}${entry.room && html` in <bdi>${entry.room}</bdi>`}
            ${" "}<small>${entry.details}</small>
          </td>
          <td><${Badge} tone=${entry.outcome === "ok" ? "good" : "bad"}>${entry.outcome}<//></td>
          <td class="wrap" data-label="From">${entry.origin} ${nodes.length > 1 && html`<small>via ${entry.node}</small>`}</td>
        </tr>`,
      )}
    <//>
    <${Pages} label="Entries" first=${first} size=${page_size} total=${total} onPage=${onPage} />
    <small>Showing the newest entries first, from ${nodes.join(", ")}.</small>`
    : html`<${Empty} icon="scroll-text" title="No matching entries"><p>The entries of ${nodes.join(", ")} were searched. Try fewer filters.</p><//>`;

export function Audit() {
  const [filters, setFilters] = useState({});
  const resource = useResource(`audit?${new URLSearchParams(filters)}`);
  return html`
    <${Header} title="Audit log" subtitle="Changes and rejected requests on all nodes">
      <${IconButton} icon="refresh-cw" label="Refresh" onClick=${resource.reload} />
    <//>
    <div class="page">
      <div class="tiles" onChange=${({ target }) => setFilters({ ...filters, [target.name]: target.value, first: "0" })}>
        <${Field} label="Actor" name="actor" placeholder="Anyone" />
        <${Field} label="Contains" name="text" placeholder="Action, person, room or address" />
        <${Select} label="Outcome" name="outcome" options=${{ "": "Any", ok: "Succeeded", rejected: "Rejected" }} />
      </div>
      <${Loaded} resource=${resource}>${(data) => html`<${AuditEntries} ...${data} onPage=${(first) => setFilters({ ...filters, first })} />`}<//>
    </div>`;
}

const Stat = ({ label, value, tone = "", children }) =>
  html`<div class="card stat ${tone}"><small>${label}</small><strong>${value}</strong>${children}</div>`;

function NodeStorage({ name, health }) {
  // Until its broker is ready, a node may not have loaded its messages, and reports too few bytes.
  const broker = health?.broker.ready ? health.broker : null;
  const { stored_bytes: used, max_bytes: limit } = broker ?? {};
  return html`
    <${Stat} label=${name} value=${Number.isFinite(used) ? formatSize(used) : "Unknown"}>
      ${
        limit > 0 &&
        html`
        <progress aria-label="Storage used on ${name}" value=${used / limit} />
        <small>${Math.round((100 * used) / limit)}% of ${formatSize(limit)}</small>`
      }
    <//>`;
}

function RoomStorage({ room, ...note }) {
  const { message_bytes, file_bytes, last_message_at, retention } = room;
  return html`
    <tr>
      <td class="wrap wide"><strong>${room.name}</strong><${RoomNote} id=${room.id} ...${note} /></td>
      <td data-label="Size of messages">${message_bytes === null ? "Unknown" : formatSize(message_bytes)}</td>
      <td data-label="Size of files">${formatSize(file_bytes)}</td>
      <td data-label="Last message">${last_message_at ? formatDateTime(last_message_at) : "None"}</td>
      <td data-label="Age limit">${retention.seconds ? formatPeriod(retention.seconds) : "None"}</td>
      <td data-label="Message size limit">${retention.bytes ? formatSize(retention.bytes) : "None"}</td>
    </tr>`;
}

function RoomsStorage({ rooms, state }) {
  const byName = Map.groupBy(rooms, (room) => room.name);
  const ended = new Set(state.rooms.filter(hasEnded).map((room) => room.id));
  const toRow = (room) => html`
    <${RoomStorage} key=${room.id} room=${room} hasNamesake=${byName.get(room.name).length > 1} isEnded=${ended.has(room.id)} />`;
  return html`
    <${Table} label="Rooms" columns=${["Room", "Size of messages", "Size of files", "Last message", "Age limit", "Message size limit"]}>
      ${rooms.map(toRow)}
    <//>
    ${rooms.some((room) => room.message_bytes === null) && html`<small>A size is unknown while the node is still measuring it, or if the node does not store the messages itself.</small>`}`;
}

export function Storage({ state }) {
  // A node starts to measure when it is first asked, so ask again soon, and then ever less often.
  const [openedAt] = useState(Date.now());
  const interval = Math.min(STORAGE_INTERVAL_MS, Math.max(FIRST_STORAGE_INTERVAL_MS, Date.now() - openedAt));
  return html`
    <${Header} title="Storage" subtitle="Messages and files are stored encrypted" />
    <div class="page" tabindex="0">
      <h2>Message storage by node</h2>
      <${Loaded} resource=${useResource("nodes", 0, interval)}>${(nodes) => html`<div class="tiles">${nodes.map(NodeStorage)}</div>`}<//>
      <h2>All rooms</h2>
      <${Loaded} resource=${useResource("storage", 0, interval)}>${(rooms) => html`<${RoomsStorage} rooms=${rooms} state=${state} />`}<//>
    </div>`;
}

const Backups = ({ at, bytes, directory, shares_disk, problem, omitted_rooms, copy_command }) => html`
  <h2>Backups</h2>
  ${problem && html`<p class="notice bad" role="alert"><strong>${problem.title}.</strong> ${capitalize(problem.advice)}</p>`}
  <${Stat} label="Last backup" value=${at ? formatDateTime(at) : "None yet"}>
    <small>${at ? `${formatSize(bytes)}, in` : "Backups go to"} <code>${directory}</code></small>
  <//>
  ${
    omitted_rooms.length > 0 &&
    html`<p class="notice warn">To fit on the disk, the last backup leaves out the messages, waiting jobs and open alerts of <strong>${omitted_rooms.join(", ")}</strong>. It has everything else, including each room's members and files. With a larger disk, backups are complete again.</p>`
  }
  ${
    shares_disk &&
    html`<p class="notice warn">The backups are on the same disk as the server's data, and would be lost with it. Copy them elsewhere, or mount another disk for them.</p>`
  }
  <h2>Keep a copy elsewhere</h2>
  <p>A backup is taken every night. It is encrypted, and only the recovery code on your sheet opens it. Run this regularly, and keep the result away from the server:</p>
  <div><${Command} label="Command that copies the backups" command=${copy_command} rows="2" /></div>
  ${copy_command.startsWith("docker cp ") && html`<p>If your container is not named <code>unibus</code>, put its name before the colon.</p>`}
  <p>On a new machine, <code>unibus service restore unibus-backups</code> then restores the newest backup.</p>`;

const Tile = ([label, { value, detail, at, tone }]) => html`
  <${Stat} label=${label} value=${value} tone=${tone}><small>${detail} ${at && formatDateTime(at)}</small><//>`;

/** Like `Loaded`, for a `useFreshResource` result, whose data is hidden once it is out of date. */
const Fresh = ({ resource, children }) =>
  resource.staleReason
    ? html`<p class="notice warn" role="status"><strong>The state is unknown.</strong> ${resource.staleReason}</p>`
    : html`<${Loaded} resource=${resource}>${children}<//>`;

export const Server = ({ state }) => html`
  <${Header} title="Server" subtitle=${location.host} />
  <div class="page" tabindex="0">
    <${Fresh} resource=${useFreshResource("server", state)}>${(tiles) => html`<div class="tiles">${Object.entries(tiles).map(Tile)}</div>`}<//>
    <${Loaded} resource=${useResource("backups", 0, BACKUP_INTERVAL_MS)}>${Backups}<//>
  </div>`;

const Check = ({ label, ok, text = ok ? "On" : "Off" }) =>
  html`<dt>${label}</dt><dd><${Badge} tone=${ok ? "good" : "warn"}>${text}<//></dd>`;

function Certificate({ label, expires }) {
  const at = Date.parse(expires) / 1000;
  if (Number.isNaN(at)) return null;
  const left = at - Date.now() / 1000;
  const text = `${left > 0 ? "Until" : "Expired"} ${formatDate(at)}`;
  return html`<${Check} label=${label} ok=${left > CERTIFICATE_WARNING_SECONDS} text=${text} />`;
}

/** A node whose broker is not ready may report a setting as off, although it cannot know. */
const Setting = ({ label, ok, health }) =>
  html`<${Check} label=${label} ok=${ok} text=${ok || health.broker.ready ? undefined : "Unknown"} />`;

const Posture = ({ health }) => html`
  <dl>
    <${Check} label="Authentication" ok=${health.bus_auth === "enforce"} text=${capitalize(health.bus_auth)} />
    <${Setting} label="Access control" ok=${health.acl} health=${health} />
    <${Setting} label="Durable writes" ok=${health.store.durable && health.broker.durable} health=${health} />
    <${Setting} label="TLS" ok=${health.tls} health=${health} />
    <${Certificate} label="Certificate" expires=${health.tls_expires} />
    ${health.cluster && html`<${Setting} label="Route TLS" ok=${health.route_tls} health=${health} />`}
    <${Certificate} label="Route certificate" expires=${health.route_tls_expires} />
    ${health.broker.replicas
      .filter((replica) => replica.node === health.node)
      .map(
        ({ content, state }) => html`
      <dt>${capitalize(content)} replica</dt><dd><${Badge} tone=${REPLICA_TONES[state]}>${capitalize(state)}<//></dd>`,
      )}
    <dt>Connections</dt><dd>${health.broker.connections}</dd>
    <dt>Uptime</dt><dd>${formatDuration(health.uptime_seconds)}</dd>
    <dt>Version</dt><dd>${health.version}</dd>
    <dt>Build</dt><dd>${health.build}</dd>
  </dl>`;

function labelNode({ url, health, alive }) {
  if (health) return health.status === "ok" ? ["Healthy", "good"] : [capitalize(health.status), "warn"];
  if (alive) return url ? ["Unreachable", "warn"] : ["Running", ""];
  return ["Unreachable", "bad"];
}

function explainSilence({ error, alive }) {
  const sentences = [];
  if (alive) sentences.push("The other nodes have recently heard from it.");
  if (alive === false) sentences.push("The other nodes do not hear from it.");
  if (error) sentences.push(capitalize(error));
  return sentences.join(" ");
}

function NodeCard({ node, leader }) {
  const { name, url, health } = node;
  const [label, tone] = labelNode(node);
  return html`
    <section class="card node" aria-label="Node ${name}">
      <div class="row">
        <${Icon} icon="server" /><h2 class="grow">${name}</h2>
        ${health && leader === name && html`<${Badge} tone="info">Leader<//>`}
        <${Badge} tone=${tone}>${label}<//>
      </div>
      <p><small>${url ?? "Address unknown"}</small></p>
      ${health ? html`<${Posture} health=${health} />` : html`<p class="notice ${tone}">${explainSilence(node)}</p>`}
    </section>`;
}

function StreamRow([name, { leader, replicas, quorum, behind }], unreachable) {
  let [label, tone] = behind.length ? [`Behind: ${behind.join(", ")}`, "warn"] : ["In sync", "good"];
  if (unreachable.includes(leader)) [label, tone] = ["Leader unreachable", "warn"];
  return html`
    <tr>
      <td class="wide"><code>${name}</code></td>
      <td data-label="Leader">${leader ?? "None"}</td>
      <td data-label="Replicas">${replicas}</td>
      <td><${Badge} tone=${quorum ? tone : "bad"}>${quorum ? label : "No quorum"}<//></td>
    </tr>`;
}

const canServe = ({ broker, store, cluster, reason_codes }) =>
  broker.ready &&
  store.quorum !== false &&
  cluster?.quorum !== false &&
  !Object.values(reason_codes).includes("messages-unwritable");

/** Say whether the bus works. `error` is this interface's own failure to use it. */
function judgeBus(reports, hasReasons, error) {
  if (!reports.length)
    return { tone: "bad", title: "No node answers", text: "The bus is down, or this machine cannot reach it." };
  if (!reports.some(canServe))
    return { tone: "bad", title: "The bus does not work", text: "No node that answers can store messages." };
  if (error) return { tone: "warn", title: "This interface cannot use the bus", text: capitalize(error) };
  if (hasReasons)
    return { tone: "warn", title: "The bus works, but is degraded", text: "Messages are stored and delivered." };
  return {
    tone: "good",
    title: "The bus works",
    text: "Messages are stored and delivered, and no node reports a problem.",
  };
}

/** Return each reason once, with the names of the nodes that report it. */
function listReasons(nodes) {
  const reporters = new Map();
  for (const { name, health } of nodes) {
    for (const reason of health?.reasons ?? []) reporters.set(reason, [...(reporters.get(reason) ?? []), name]);
  }
  const unreachable = nodes.filter((node) => labelNode(node)[0] === "Unreachable");
  return [
    ...unreachable.map(({ name }) => html`<li><strong>${name}</strong> does not answer.</li>`),
    ...[...reporters].map(([reason, names]) => html`<li><strong>${names.join(", ")}:</strong> ${reason}</li>`),
  ];
}

function describeQuorum(cluster, isSingle) {
  if (isSingle) return "Not needed";
  if (!cluster) return "Unknown";
  return cluster.quorum ? "Yes" : "Lost";
}

function ClusterView({ nodes, error }) {
  const reports = nodes.map((node) => node.health).filter(Boolean);
  const cluster = (reports.find((report) => report.cluster?.quorum) ?? reports[0])?.cluster;
  const unreachable = nodes.filter((node) => !node.health && !node.alive).map((node) => node.name);
  const reasons = listReasons(nodes);
  const { tone, title, text } = judgeBus(reports, reasons.length > 0, error);
  const detail = html`${text}${reasons.length > 0 && html`<ul class="reasons">${reasons}</ul>`}`;
  const isSingle = nodes.length === 1 && reports[0]?.store.engine === "sqlite";
  const size = Math.max(nodes.length, cluster?.size ?? 0);
  return html`
    <${Summary} tone=${tone} title=${title} detail=${detail} icon=${tone === "good" ? "check" : "server"} />
    <div class="tiles">
      <${Stat} label="Reachable" value="${reports.length} of ${plural(size, "node")}" />
      <${Stat} label="Quorum" value=${describeQuorum(cluster, isSingle)} />
      <${Stat} label="Leader" value=${isSingle ? "Single node" : cluster ? (cluster.leader ?? "None") : "Unknown"} />
    </div>
    <div class="tiles">${nodes.map((node) => html`<${NodeCard} key=${node.name} node=${node} leader=${cluster?.leader} />`)}</div>
    ${
      Object.keys(cluster?.streams ?? {}).length > 0 &&
      html`
      <${Table} label="Replication" columns=${["Stream", "Leader", "Replicas", "State"]}>
        ${Object.entries(cluster.streams).map((stream) => StreamRow(stream, unreachable))}
      <//>`
    }`;
}

export const Cluster = ({ state }) => html`
  <${Header} title="Cluster" subtitle="Live health and security posture, as each node reports it" />
  <div class="page" tabindex="0">
    <${Fresh} resource=${useFreshResource("nodes", state, HEALTH_INTERVAL_MS)}>
      ${(nodes) => html`<${ClusterView} nodes=${nodes} error=${state.error} />`}
    <//>
  </div>`;
