//! The list of all operations of the API, with their requests and responses.

use http::Method;
use schemars::{JsonSchema, Schema, SchemaGenerator};

use crate::*;

/// Generates the schema of a type.
pub(crate) type SchemaFn = fn(&mut SchemaGenerator) -> Schema;

/// The content of a body.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Content {
    None,
    Json(SchemaFn),
    /// Bytes of this media type.
    Bytes(&'static str),
    /// Text of this media type.
    Text(&'static str),
}

/// An operation of the API.
#[derive(Debug, Clone)]
pub struct Operation {
    /// Its HTTP method.
    pub method: Method,
    /// Its path; a part in braces is a parameter.
    pub path: &'static str,
    pub(crate) summary: &'static str,
    pub(crate) about: &'static str,
    pub(crate) query: Option<SchemaFn>,
    pub(crate) takes: Content,
    pub(crate) request_description: &'static str,
    pub(crate) answers: Content,
    pub(crate) response_description: &'static str,
    /// Description of a 404 response, if that is an expected answer and not a failure.
    pub(crate) missing: Option<&'static str>,
}

fn of<T: JsonSchema>(generator: &mut SchemaGenerator) -> Schema {
    generator.subschema_for::<T>()
}

fn inline<T: JsonSchema>(generator: &mut SchemaGenerator) -> Schema {
    T::json_schema(generator)
}

impl Operation {
    fn new(method: Method, path: &'static str, summary: &'static str) -> Self {
        Self {
            method,
            path,
            summary,
            about: "",
            query: None,
            takes: Content::None,
            request_description: "",
            answers: Content::None,
            response_description: "",
            missing: None,
        }
    }

    fn about(self, about: &'static str) -> Self {
        Self { about, ..self }
    }

    fn query<T: JsonSchema>(self) -> Self {
        let query = Some(inline::<T> as SchemaFn);
        Self { query, ..self }
    }

    fn takes<T: JsonSchema>(self) -> Self {
        let takes = Content::Json(of::<T>);
        Self { takes, ..self }
    }

    fn answers<T: JsonSchema>(self, about: &'static str) -> Self {
        Self {
            answers: Content::Json(of::<T>),
            response_description: about,
            ..self
        }
    }
}

/// All operations of the API.
pub fn operations() -> Vec<Operation> {
    let get = |path, summary| Operation::new(Method::GET, path, summary);
    let put = |path, summary| Operation::new(Method::PUT, path, summary);
    let post = |path, summary| Operation::new(Method::POST, path, summary);
    let delete = |path, summary| Operation::new(Method::DELETE, path, summary);
    vec![
        get("/v1/host", "Describes the host that answers").answers::<Host>("The host."),
        get("/v1/hosts", "Lists the hosts of the lattice").query::<ByName>().answers::<Hosts>("The hosts."),
        get("/v1/apps", "Lists the deployed apps").query::<ByName>().answers::<Apps>("The apps."),
        get("/v1/revisions", "Lists the revisions of apps: the current one, and those that can be deployed again")
            .query::<ByName>()
            .answers::<Revisions>("The revisions."),
        get("/v1/manifest", "Returns the manifest of what is deployed, or of an earlier revision")
            .query::<ManifestQuery>()
            .answers::<DeployedManifest>("The manifest."),
        post("/v1/rollback", "Deploys an earlier revision of an app again; data stays as it is")
            .takes::<RollBack>()
            .answers::<Changed>("The revision is deployed, and this host has applied the change."),
        delete(
            "/v1/apps/{namespace}/{app}",
            "Deletes an app; data that its providers stored stays on disk",
        )
        .answers::<Changed>("The app is deleted, and this host has applied the change."),
        get("/v1/actors", "Lists the deployed actors and their state on this host")
            .query::<ByName>()
            .answers::<Actors>("The actors."),
        get("/v1/providers", "Lists the deployed providers and their state on this host")
            .query::<ProviderQuery>()
            .answers::<Providers>("The providers."),
        get("/v1/backups", "Lists the scheduled backups of a provider")
            .query::<BackupQuery>()
            .answers::<StoredBackups>("The backups."),
        post("/v1/backups", "Starts a backup of a provider's files")
            .about("Read the backup from `/v1/transfer/data`. A transfer is cancelled after two minutes without a \
                request.")
            .takes::<BeginBackup>()
            .answers::<Transfer>("The transfer has begun."),
        post("/v1/restores", "Starts to replace the files of a provider by a backup")
            .about("Write the backup to `/v1/transfer/data`, unless it is a scheduled one. Nothing is replaced before all of it is verified.")
            .takes::<BeginRestore>()
            .answers::<Transfer>("The transfer has begun."),
        get("/v1/transfer", "Returns the progress of a backup or a restore")
            .query::<TransferQuery>()
            .answers::<Transfer>("The transfer."),
        delete("/v1/transfer", "Cancels a backup or a restore, or releases a finished transfer")
            .query::<TransferQuery>()
            .answers::<Transfer>("The transfer as it was."),
        Operation {
            answers: Content::Bytes("application/octet-stream"),
            response_description: "At most 4 MiB. Empty if no more is ready: the backup is complete once its step is `done` and its `bytes` were read.",
            ..get("/v1/transfer/data", "Returns the next part of a backup, or the last part again").query::<TransferQuery>()
        },
        Operation {
            takes: Content::Bytes("application/octet-stream"),
            request_description: "At most 4 MiB.",
            ..put("/v1/transfer/data", "Uploads the next part of a backup to restore").query::<TransferQuery>()
        }
        .answers::<Transfer>("The transfer."),
        get("/v1/files", "Lists the files of providers in this host's data folder").answers::<StoreFiles>("The files."),
        post("/v1/files/fetch", "Tells this host to fetch the file of a provider that moves to it")
            .takes::<FetchFile>()
            .answers::<Transfer>("The transfer has begun."),
        post("/v1/files/blocks", "Tells this host to offer the changed blocks of a provider's file")
            .takes::<SendBlocks>()
            .answers::<Transfer>("The transfer has begun."),
        get("/v1/links", "Lists the links: what the imports of actors resolve to")
            .query::<ByName>()
            .answers::<Links>("The links."),
        put("/v1/links", "Links an import of an actor, until a changed manifest of the app is deployed")
            .takes::<PutLink>()
            .answers::<Changed>("The import is linked, and this host has applied the change."),
        delete("/v1/links", "Deletes a link, until a changed manifest of the app is deployed")
            .takes::<DeleteLink>()
            .answers::<Changed>("The link is deleted, and this host has applied the change."),
        get("/v1/subscriptions", "Lists the subscriptions of actors to messages")
            .query::<ByName>()
            .answers::<Subscriptions>("The subscriptions."),
        get("/v1/watches", "Lists the watches of actors on keys")
            .query::<ByName>()
            .answers::<Watches>("The watches."),
        put(
            "/v1/placements",
            "Places an actor on a host; an actor with placements runs only on those hosts",
        )
        .takes::<Placement>()
        .answers::<Changed>("The actor is placed, and this host has applied the change."),
        delete(
            "/v1/placements",
            "Removes an actor's placement on a host; an actor without placements runs on every host",
        )
        .takes::<Placement>()
        .answers::<Changed>("The placement is removed, and this host has applied the change."),
        get("/v1/rollouts", "Lists the last rollout of each app")
            .query::<RolloutQuery>()
            .answers::<Rollouts>("The rollouts."),
        post("/v1/rollouts", "Pauses, resumes, promotes or aborts the rollout of an app")
            .takes::<ChangeRollout>()
            .answers::<Changed>("This host has applied the change."),
        get("/v1/events", "Lists events: changes by operators and automatic actions")
            .query::<EventQuery>()
            .answers::<Events>("The events."),
        get("/v1/schedules", "Lists the schedules, with their last runs and next ticks")
            .query::<ByName>()
            .answers::<Schedules>("The schedules."),
        post("/v1/schedules/run", "Runs a schedule once")
            .takes::<RunSchedule>()
            .answers::<ScheduleRun>("How the run has ended, or `started` if it takes longer than 150 s."),
        put("/v1/cordons", "Cordons a host")
            .takes::<Cordon>()
            .answers::<Changed>("The host is cordoned."),
        delete("/v1/cordons", "Lets the planner choose a host again")
            .takes::<NamedHost>()
            .answers::<Changed>("The host is not cordoned."),
        delete("/v1/hosts", "Forgets a host that is gone")
            .takes::<NamedHost>()
            .answers::<Changed>("The host is forgotten."),
        get("/v1/capacity", "Reports how many hosts each region needs")
            .query::<CapacityQuery>()
            .answers::<Capacity>("The regions."),
        get("/v1/tokens", "Lists the named tokens")
            .query::<ByName>()
            .answers::<Tokens>("The tokens."),
        put("/v1/tokens", "Creates a token")
            .takes::<PutToken>()
            .answers::<Changed>("This host accepts the token."),
        delete("/v1/tokens", "Revokes a token")
            .takes::<DeleteToken>()
            .answers::<Changed>("This host refuses the token."),
        get("/v1/policies", "Lists the policies of namespaces")
            .query::<ByName>()
            .answers::<Policies>("The policies. With a name, the policy of that namespace, even if it has no apps."),
        post("/v1/policies", "Adds or removes rules and limits in the policy of a namespace")
            .takes::<ChangePolicy>()
            .answers::<Changed>("This host has applied the change. The warnings name deployed apps that break a rule."),
        delete("/v1/policies", "Returns a namespace to the default policy")
            .takes::<DeletePolicy>()
            .answers::<Changed>("This host has applied the change."),
        get("/v1/applied", "Waits up to 5 s until all running hosts serve a change")
            .query::<AppliedQuery>()
            .answers::<Applied>("The hosts that do not serve the change yet."),
        get("/v1/quotas", "Lists the quotas of namespaces, and what this host has refused because of them")
            .query::<ByName>()
            .answers::<Quotas>("The quotas."),
        put("/v1/quotas", "Sets the quota of a namespace, replacing any previous one")
            .takes::<PutQuota>()
            .answers::<Changed>("The quota is set, and this host has applied the change."),
        delete("/v1/quotas", "Deletes the quota of a namespace")
            .takes::<DeleteQuota>()
            .answers::<Changed>("The quota is deleted, and this host has applied the change."),
        get("/v1/conditions", "Lists conditions: where the actual state differs from the desired one")
            .about("Lists the conditions of the responding host, or with `hosts` the conditions of all hosts.")
            .query::<ConditionQuery>()
            .answers::<Conditions>("The conditions; empty if the desired state is reached."),
        get(
            "/v1/artifacts",
            "Lists the components on this host's disk or on all hosts, most recently used first",
        )
        .query::<ArtifactQuery>()
        .answers::<Artifacts>("The components."),
        post("/v1/artifacts/gc", "Deletes the components that no app uses")
            .takes::<Collect>()
            .answers::<Collected>("The deleted components, or with `dry_run` those that would be deleted."),
        Operation {
            response_description: "The component is stored.",
            missing: Some("The component is not stored."),
            ..Operation::new(Method::HEAD, "/v1/artifacts/{digest}", "Checks whether this host stores a component")
        },
        Operation {
            answers: Content::Bytes("application/wasm"),
            response_description: "The component.",
            ..get("/v1/artifacts/{digest}", "Returns a component, which this host or another one stores")
        },
        Operation {
            takes: Content::Bytes("application/wasm"),
            request_description: "The component, by default at most 256 MiB.",
            ..put("/v1/artifacts/{digest}", "Pushes a component, which manifests can then name by its digest")
        }
        .about(
            "The host checks the body against the digest and compiles it before it answers, so that a stored component can run. \
             Two pushes are accepted at once; others wait for up to two minutes. Clients that can only send short messages \
             send parts in order, each with `Content-Range: bytes FIRST-LAST/TOTAL`; each but the last is answered `more: true`.",
        )
        .answers::<Pushed>("The component can run on this host and is stored."),
        post("/v1/deploy", "Deploys an app by its manifest")
            .about(
                "Deploying the same manifest again changes nothing and keeps links that were changed at run time; any other \
                 manifest resets those links.",
            )
            .takes::<Deploy>()
            .answers::<Changed>("The app is deployed or its `rollout` has begun, and this host has applied the change except for the listed conditions."),
        post("/v1/call", "Calls an exported function of an actor")
            .about(
                "The call is admitted, limited and measured like an external request, and ends if the client disconnects. A \
                 failure has `may_have_started`.",
            )
            .takes::<Call>()
            .answers::<Called>("The function returned."),
        Operation {
            answers: Content::Text("application/x-ndjson"),
            response_description: "One JSON object per line.",
            ..get("/v1/logs", "Reads the last lines of the log").query::<LogQuery>()
        },
        get("/v1/stats", "Returns rates, errors and durations of all hosts")
            .query::<StatsQuery>()
            .answers::<Stats>("The counts."),
        get("/v1/traces", "Lists the requests whose spans hosts have in memory")
            .query::<TracesQuery>()
            .answers::<Traces>("The requests."),
        get("/v1/trace", "Gathers the spans of a trace from all hosts")
            .query::<TraceQuery>()
            .answers::<Trace>("The spans; none if no host has any."),
        Operation {
            answers: Content::Text("application/x-ndjson"),
            response_description: "One JSON object per line: an invocation with `function`, `arguments` and `result`, or a `message`.",
            ..get("/v1/spy", "Shows invocations of an actor with their payloads as they end")
                .about("Requires the permission to see payloads, and is recorded as an event.")
                .query::<SpyQuery>()
        },
        get("/v1/recordings", "Lists the recorded calls on all hosts")
            .query::<crate::RecordingsQuery>()
            .answers::<crate::Recordings>("The recordings, without their payloads."),
        get("/v1/recording", "Reads the recordings of a request")
            .about("Requires the permission to see payloads, and is recorded as an event.")
            .query::<crate::RecordingQuery>()
            .answers::<crate::RecordingFile>("The file that `weft replay` reads."),
        Operation {
            answers: Content::Bytes("application/wasm"),
            response_description: "The artifact.",
            ..get("/v1/recording/artifact", "Reads a component that a replay needs")
                .about("Requires the permission to see payloads.")
                .query::<crate::RecordedArtifactQuery>()
        },
        post("/v1/rehearse", "Replays recent recordings on a manifest, without deploying it")
            .about("It is recorded as an event.")
            .takes::<crate::Rehearse>()
            .answers::<crate::Rehearsal>("The result on all hosts."),
        post("/v1/recordings/read", "Reads a recording of this host for another host")
            .takes::<crate::RecordingQuery>()
            .answers::<crate::RecordingFile>("The recording."),
        post("/v1/recordings/parts", "Returns the nested calls that this host has run for another host")
            .takes::<crate::RecordedParts>()
            .answers::<crate::RecordingFile>("The nested calls."),
        post("/v1/recordings/rehearse", "Rehearses a manifest on the recordings of this host, for the leader")
            .takes::<crate::RehearseHere>()
            .answers::<crate::Rehearsal>("The result on this host."),
        get("/v1/profile", "Samples the stacks of an actor's guests on all hosts for a second")
            .query::<ProfileQuery>()
            .answers::<Profile>("The samples."),
        post("/v1/stores", "Reads or changes what a provider stores for an app")
            .about("A token needs the permission `stores`. In a lattice, each request is recorded as an event.")
            .takes::<StoreRequest>()
            .answers::<StoreResult>("The result."),
        post("/v1/schema", "Runs schema migrations; the leader sends it to the host that has the database")
            .takes::<MigrateSchema>()
            .answers::<MigratedSchema>("Which of them ran."),
        post("/v1/events/access", "Records an access to payloads or a store; hosts send it to the leader")
            .takes::<DataAccess>()
            .answers::<AnyObject>("The event is recorded."),
        get("/v1/messages/dead", "Lists dead messages, whose handler failed too often")
            .query::<DeadMessageQuery>()
            .answers::<DeadMessages>("The messages."),
        post("/v1/messages/retry", "Delivers dead messages again")
            .takes::<RetryMessages>()
            .answers::<Retried>("The messages are queued for delivery again."),
        get("/v1/jobs", "Lists queues and their jobs")
            .query::<JobQuery>()
            .answers::<Jobs>("The queues and jobs."),
        post("/v1/jobs/retry", "Makes dead or scheduled jobs due at once")
            .takes::<ChangeJobs>()
            .answers::<ChangedJobs>("The jobs are due."),
        post("/v1/jobs/cancel", "Deletes jobs that are not running")
            .takes::<ChangeJobs>()
            .answers::<ChangedJobs>("The jobs are deleted."),
        get("/v1/faults", "Lists the injected faults that have not ended")
            .query::<ByName>()
            .answers::<InjectedFaults>("The faults."),
        put("/v1/faults", "Injects delays or failures into the calls of an actor, for a limited time")
            .takes::<PutFault>()
            .answers::<Changed>("The fault is injected, and this host has applied the change."),
        delete("/v1/faults", "Ends injected faults")
            .takes::<DeleteFault>()
            .answers::<Changed>("The faults have ended, and this host has applied the change."),
        get("/v1/diagnostics", "Checks NATS, clocks, disks, swap, builds and certificates of all hosts")
            .query::<DiagnosticsQuery>()
            .answers::<Diagnostics>("The findings."),
        get("/v1/openapi.json", "Returns this document").answers::<AnyObject>("This document."),
        get("/v1/controllers", "Lists the hosts that share the control store")
            .answers::<Controllers>("The controllers, as their leader sees them."),
        post("/v1/controllers/remove", "Removes a controller")
            .about("Refused if the others would have no majority.")
            .takes::<ControllerName>()
            .answers::<Controllers>("The controller is removed."),
        post("/v1/controllers/replace", "Replaces a controller that is gone by another one")
            .about("The replacement is atomic, and repeating the request has no effect.")
            .takes::<ReplaceController>()
            .answers::<Controllers>("The new controller is a voter."),
        post("/v1/controllers/transfer", "Makes another controller the leader")
            .takes::<ControllerName>()
            .answers::<Controllers>("The controllers after the transfer."),
        post("/v1/controller/restore", "Replaces the records of the control store with another host's copy")
            .about(
                "For a controller whose records were lost or are older than those of other hosts. The controller's own records \
                 are replaced.",
            )
            .takes::<Restore>()
            .answers::<TakenOver>("The lattice uses those records."),
        post("/v1/controller/reset", "Replaces the records of all hosts with the controller's")
            .about("Hosts drop the records of any other control store and stop serving what only those records deploy.")
            .takes::<Reset>()
            .answers::<TakenOver>("All hosts use the controller's records."),
        get("/v1/controller/records", "Returns records of the control store as they are stored, for an archive")
            .about(
                "The result is paginated: set `after` to the last key of the previous page. If `store` or `index` \
                 has changed between two pages, start again.",
            )
            .query::<RecordQuery>()
            .answers::<StoredRecords>("The records."),
        post("/v1/controller/import", "Replaces the records of the control store from an archive")
            .about(
                "Push the components first. Unless `replace` is set, the import is rejected if the controller has \
                 records, or if another host has records that the archive lacks. It is always rejected while \
                 there are several controllers. The body is limited to 128 MiB.",
            )
            .takes::<Import>()
            .answers::<Imported>("The lattice uses the records of the archive."),
        get("/v1/secrets", "Lists secrets with their versions and users, never their values")
            .query::<ByName>()
            .answers::<Secrets>("The secrets."),
        put("/v1/secrets", "Stores the next version of a secret, sealed by the client")
            .takes::<PutSecret>()
            .answers::<Changed>(
                "The secret is stored, and this host has applied the change: new invocations get the new value.",
            ),
        delete(
            "/v1/secrets",
            "Deletes a secret: actors lose it at once, open providers keep the value that they have",
        )
        .takes::<DeleteSecret>()
        .answers::<Changed>("The secret is deleted."),
        post("/v1/secrets/reseal", "Reloads the root keys and seals all secrets to the newest one")
            .answers::<Changed>("All secrets are sealed to the newest root key."),
        post(
            "/v1/moves",
            "Starts moving the data of key-value, sql and blob-store providers to the backends or addresses that a manifest \
             names for them",
        )
        .takes::<BeginMoves>()
        .answers::<Moves>("The active moves; `GET /v1/providers` shows their progress."),
        post(
            "/v1/providers/move",
            "Moves the data of a provider whose backend stores it on one host to another host",
        )
        .takes::<MoveToHost>()
        .answers::<Moves>("The move; none if the host has the data already, or if nothing is copied."),
        delete("/v1/moves", "Cancels a move: the provider keeps its current backend")
            .takes::<CancelMove>()
            .answers::<CancelledMove>("The move is cancelled."),
    ]
}

/// A JSON object of any content.
type AnyObject = serde_json::Map<String, serde_json::Value>;
