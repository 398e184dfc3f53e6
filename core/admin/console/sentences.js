// The entries of the history as sentences. These functions need no browser.

import { count, formatPrefix, givenBytes, introducePrefix, time } from "./format.js";

const DESTROYED = "declared {nodeName} destroyed";
const DESTROYED_AND_REPLACED = `${DESTROYED}, and asked for its replacement`;

/** The answers that state a fact about a machine, by the kind of the choice. */
const FACTS = {
  replace: DESTROYED_AND_REPLACED,
  remove: DESTROYED,
  ban: "declared {nodeName} stolen and banned it",
};

const WARNINGS = {
  clock: "confirmed the clock of {node}",
  loss: "accepted the data loss on {node}",
  deletion: "discarded the objects that {node} held back",
};

function describeRemoval({ isDestroyed, isReplaced }) {
  if (isDestroyed === "true") return isReplaced === "true" ? DESTROYED_AND_REPLACED : DESTROYED;
  return isReplaced === "true" ? "invited a replacement for {nodeName}" : "removed {nodeName}";
}

function describeDeletion({ groupSize, version }) {
  if (groupSize) return "deleted {groupSize} objects in {bucket}";
  return version ? "deleted a version of {object}" : "deleted {object}";
}

/** The value of an empty list or setting in an entry. */
const EMPTY = "(none)";

const hasSetting = (fields, name) => Object.keys(fields).some((path) => path === name || path.startsWith(`${name}.`));

/** `target` names the bucket or the key. */
function describeQuota(fields, target) {
  const [size, objects] = [fields["quotas.maxSize"], fields["quotas.maxObjects"]];
  const limits = [size && givenBytes(Number(size)), objects && count(Number(objects), "object")].filter(Boolean);
  if (limits.length > 0) return `set the quota of ${target} to ${limits.join(" and ")}`;
  return hasSetting(fields, "quotas") && `removed the quota of ${target}`;
}

function describePublicRead(fields, target) {
  if (fields["publicRead.enabled"] === "false") return `turned off public reading of ${target}`;
  if (fields["publicRead.prefixes"] === EMPTY) return `made all objects of ${target} public`;
  if (fields["publicRead.prefixes"]) return `made the objects below {publicRead.prefixes} in ${target} public`;
  return fields["publicRead.enabled"] === "true" && `turned on public reading of ${target}`;
}

function describeBucketUpdate(fields) {
  const target = "the bucket {bucket}";
  const website = fields["websiteAccess.enabled"];
  const changes = [
    describePublicRead(fields, target),
    fields.closePublicAccess === "true" && `closed all public access to ${target}`,
    // The entry has only the new state, which may also be the old one.
    website && (website === "true" ? `configured the website of ${target}` : `set the website of ${target} to off`),
    describeQuota(fields, target),
    hasSetting(fields, "corsRules") && `${fields.corsRules === EMPTY ? "removed" : "set"} the CORS rules of ${target}`,
    fields.versioning && `${fields.versioning === "Enabled" ? "enabled" : "suspended"} versioning for ${target}`,
    fields.lifecycleRules && `removed the lifecycle rules of ${target}`,
  ];
  return changes.filter(Boolean).join(", and ") || `changed the settings of ${target}`;
}

const PERMISSION_NAMES = { read: "read", write: "write", owner: "settings" };

/** Such as "read and write permission for the bucket {bucket} below {prefix}". */
function describePermissions(fields) {
  const names = Object.entries(PERMISSION_NAMES).filter(([name]) => fields[`permissions.${name}`] === "true").map(([, text]) => text);
  const scope = fields.prefix ? `the objects ${introducePrefix(fields.prefix)} {prefix} in the bucket` : "the whole bucket";
  return `${new Intl.ListFormat("en-GB").format(names) || "no"} permission for ${scope} {bucket}`;
}

function describeKeyUpdate(fields) {
  const target = "the key {keyName|id}";
  const changes = [
    fields.name && "set the name of the key {id} to {name}",
    fields.expiration && `set the expiry of ${target} to {expiry}`,
    fields.neverExpires === "true" && `removed the expiry of ${target}`,
    fields["allow.createBucket"] === "true" && `allowed ${target} to create buckets`,
    fields["deny.createBucket"] === "true" && `stopped ${target} from creating buckets`,
    describeQuota(fields, target),
  ];
  return changes.filter(Boolean).join(", and ") || `changed ${target}`;
}

/**
 * The predicate for each operation: a text, or a function from the fields of the entry to one. `{a|b}` is the first of
 * these fields that is set. A test in `console.rs` demands a line for each call that changes something.
 */
const PREDICATES = {
  ConnectClusterNodes: "tried to connect nodes",
  UpdateClusterLayout: "planned changes to nodes or copies",
  ApplyClusterLayout: "applied the planned changes of nodes",
  RevertClusterLayout: "discarded the planned changes of nodes",
  ClusterLayoutSkipDeadNodes: "stopped waiting for lost nodes",
  RecoverClusterLayout: "declared {lostNodes} destroyed",
  ContinueClusterLayout: "chose to continue with the group of {node}",
  DrainNode: "planned the removal of {node}",
  ReplaceNode: "planned to replace {old} with {new}",
  RemoveNode: describeRemoval,
  SetCopies: "set the number of copies to {copies}",
  ApplyRemedy: ({ choiceKind }) => FACTS[choiceKind] ?? "answered “{answer|choice}” to “{summary|problem}”",
  SetNodeAbsence: "allowed {node} to be offline for {mayBeAwaySecs} seconds without an alert",
  ForgetNode: "removed {nodeName|node} from the node list",
  CreateInvitation: "created an invitation",
  RevokeInvitation: "revoked the invitation {id}",
  AssignJoinedNode: "added the node {id}",
  BanNodes: ({ nodes }) => (nodes ? "banned {nodes}" : "rotated the cluster secret"),
  RotateEncryptionKey: "rotated the encryption key",
  RenewCertificate: "requested a new certificate for {domain}",
  ReplaceCertificateKeys: "replaced the keys of all certificates",
  AddAlertTarget: "added an alert target",
  RemoveAlertTarget: "removed the alert target {id}",
  CreateAdminToken: "created the token {name|id}",
  UpdateAdminToken: "changed the token {tokenName|id}",
  DeleteAdminToken: "deleted the token {tokenName|id}",
  LaunchRepairOperation: ({ cancel }) => (cancel === "true" ? "cancelled a repair on {node}" : "requested a repair on {node}"),
  SetWorkerVariable: "set {variable} to {value} on {node}",
  CreateMetadataSnapshot: "took a metadata snapshot on {node}",
  RequestSnapshot: "requested a metadata snapshot on {node}",
  ConfirmNodeWarning: ({ warning }) => WARNINGS[warning] ?? "acknowledged a warning on {node}",
  ClearDiskErrors: "cleared the disk errors on {node}",
  InitializeDisk: "initialized {path} on {node} as a new disk",
  RestoreKeptObjects: "restored the objects that {node} kept",
  DiscardKeptObjects: "discarded the objects that {node} kept",
  RetryBlockResync: "retried fetching missing data on {node}",
  PurgeBlocks: "deleted objects whose data is lost",
  CreateKey: "created the key {name|accessKeyId}",
  ImportKey: "imported the key {name|accessKeyId}",
  UpdateKey: describeKeyUpdate,
  RotateKey: "rotated the secret of the key {keyName|id}",
  DeleteKey: "deleted the key {keyName|id}",
  CreateBucket: "created the bucket {bucket}",
  UpdateBucket: describeBucketUpdate,
  DeleteBucket: "deleted the bucket {bucket}",
  AllowBucketKey: (fields) => `granted ${describePermissions(fields)} to the key {keyName|accessKeyId}`,
  DenyBucketKey: (fields) => `revoked ${describePermissions(fields)} from the key {keyName|accessKeyId}`,
  AddBucketAlias: "added the alias {globalAlias|localAlias} to the bucket {bucket}",
  RemoveBucketAlias: "removed the alias {globalAlias|localAlias} from the bucket {bucket}",
  CleanupIncompleteUploads: "aborted incomplete uploads in the bucket {bucket}",
  UndoDeletions: "undid deletions in the bucket {bucket}",
  CreateShareLink: "shared {object}",
  ReportBackup: ({ failure }) => (failure ? "reported that the backup {name} failed" : "reported a run of the backup {name}"),
  UpdateBackupFolder: "recorded the number of a backup's run",
  ForgetBackup: "stopped monitoring the backup {name}",

  PutBucketVersioning: "configured versioning for the bucket {bucket}",
  PutBucketWebsite: "configured website hosting for the bucket {bucket}",
  DeleteBucketWebsite: "disabled website hosting for the bucket {bucket}",
  PutBucketCors: "set the CORS rules of the bucket {bucket}",
  DeleteBucketCors: "removed the CORS rules of the bucket {bucket}",
  PutBucketTagging: "set the tags of the bucket {bucket}",
  DeleteBucketTagging: "removed the tags of the bucket {bucket}",
  PutBucketLifecycleConfiguration: "set the lifecycle rules of the bucket {bucket}",
  DeleteBucketLifecycle: "removed the lifecycle rules of the bucket {bucket}",
  PutBucketNotificationConfiguration: "configured event notifications for the bucket {bucket}",
  PutObjectLockConfiguration: "configured object lock for the bucket {bucket}",
  PutBucketAcl: "set the ACL of the bucket {bucket}",
  PutBucketOwnershipControls: "set the ownership controls of the bucket {bucket}",
  DeleteBucketOwnershipControls: "removed the ownership controls of the bucket {bucket}",
  PutBucketEncryption: "set the default encryption of the bucket {bucket}",
  DeleteBucketEncryption: "removed the default encryption of the bucket {bucket}",
  PutBucketPolicy: "set the policy of the bucket {bucket}",
  DeleteBucketPolicy: "removed the policy of the bucket {bucket}",
  PutPublicAccessBlock: "set the public access block of the bucket {bucket}",
  DeletePublicAccessBlock: "removed the public access block of the bucket {bucket}",
  DeleteObject: describeDeletion,
  DeleteObjects: describeDeletion,
  Expiration: describeDeletion,
  RecoverBucket: "changed the bucket {bucket}: {change}",
  PutObjectAcl: "set the ACL of {object}",
  PutObjectTagging: "set the tags of {object}",
  DeleteObjectTagging: "removed the tags of {object}",
  PutObjectRetention: "set the retention of {object}",
  PutObjectLegalHold: "set or removed the legal hold on {object}",
};

/** The calls that only show a plan, unless their body has this field. A test in `console.rs` checks them. */
const PLANNED = {
  RecoverClusterLayout: "version",
  ContinueClusterLayout: "version",
  RemoveNode: "state",
  SetCopies: "state",
  ApplyRemedy: "state",
};

/** Whether a call asks for a change that lasts. */
export const isChange = (name, body) => name in PREDICATES && !body?.dryRun && !body?.session && !(name in PLANNED && (body?.[PLANNED[name]] ?? null) === null);

/** The tokens of `mews console` and of a tab, with the predicates for their creation and their deletion. */
const SESSIONS = new Map([
  ["console link", { CreateAdminToken: "created a console sign-in link", DeleteAdminToken: "used a console sign-in link" }],
  ["console", { CreateAdminToken: "signed in", DeleteAdminToken: "signed out" }],
]);

/** A text in JSON. A long entry may end within it. */
function unquote(text) {
  try {
    return JSON.parse(text);
  } catch {
    return text.slice(1);
  }
}

/** The values in a detail such as `name="a" scope="b" scope="c" session=true`. Those of one name are joined. */
function parseDetail(detail) {
  const values = Object.create(null);
  for (const [, name, text, word] of (detail ?? "").matchAll(/(?:([\w.?]+)=)?(?:("(?:[^"\\]|\\.)*"?)|(\S+))/g)) {
    if (!name) continue;
    const given = text ? unquote(text) : word;
    const value = name.endsWith(".prefixes") ? formatPrefix(given) : given;
    values[name] = name in values ? `${values[name]}, ${value}` : value;
  }
  return values;
}

function listFields({ operation, nodeName, bucket, bucketId, key, detail, count: size }) {
  const values = parseDetail(detail);
  const bucketName = bucket ?? bucketId;
  return {
    ...values,
    operation,
    node: new Map([["self", nodeName], ["*", "all nodes"]]).get(values.node ?? "self") ?? values.node,
    bucket: bucketName,
    expiry: time(values.expiration),
    object: [bucketName, key].filter(Boolean).join("/"),
    groupSize: size > 1 && size.toLocaleString("en"),
    version: detail?.startsWith("version "),
  };
}

/** The predicate of a sign-in or a sign-out. A token that outlives its creator is none, whatever its name. */
function findSessionPredicate({ operation, actorId, actorName, detail }) {
  const { id, name, session, expiration, tokenName } = parseDetail(detail);
  if (operation === "CreateAdminToken" && session === "true" && expiration) return SESSIONS.get(name)?.[operation];
  if (operation !== "DeleteAdminToken") return undefined;
  if (session === "true") return SESSIONS.get(tokenName)?.[operation];
  // A stored entry may have the session as its actor, instead of the token behind it.
  return id === actorId ? SESSIONS.get(actorName)?.[operation] : undefined;
}

export const isSignIn = (entry) => Boolean(findSessionPredicate(entry));

function chooseSubject({ actorKind, actorId }) {
  if (actorKind === "lifecycle") return "A lifecycle rule";
  if (!actorId) return actorKind === "client" ? "An anonymous client" : "A {actor}";
  if (actorKind === "client") return "The key {actor}";
  if (actorId === "config") return "admin";
  return "The token {actor}";
}

function choosePredicate(entry, fields) {
  if (entry.kind === "slow") return fields.object ? "had a slow {operation} request for {object}" : "had a slow {operation} request";
  // A node of a later release may have recorded an unknown call.
  const predicate = findSessionPredicate(entry) ?? PREDICATES[entry.operation] ?? "called {operation}";
  return typeof predicate === "function" ? predicate(fields) : predicate;
}

/** The sentence of an entry, in parts. Every second one is a name, which a user may have chosen. */
export function describeEntry(entry) {
  const fields = { ...listFields(entry), actor: entry.actorName ?? entry.actorId };
  const template = entry.operation === "EntriesLost" ? "{node} could not record some entries" : `${chooseSubject(entry)} ${choosePredicate(entry, fields)}`;
  const fill = (names) => names.split("|").map((name) => fields[name]).find(Boolean) ?? "(unknown)";
  return template.split(/[{}]/).map((part, at) => (at % 2 ? fill(part) : part));
}
