//! The list of all operations of the API.

use http::Method;

use super::Access::{Admin, Namespace, Reader, Stores};
use super::AnsweredBy::{AnyHost, ComponentKeeper, Controller, Leader, LeaderIfReachable, RecordKeeper};
use super::Repeat::{ById, Never, Safe};
use super::{Content, Operation};
use crate::*;

pub(super) fn all() -> Vec<Operation> {
    let with = |method: Method| {
        move |path, access, answered_by, repeat| {
            Operation::new(method.clone(), path, access, answered_by, repeat)
        }
    };
    let [get, head, put, post, delete] = [
        Method::GET,
        Method::HEAD,
        Method::PUT,
        Method::POST,
        Method::DELETE,
    ]
    .map(with);
    vec![
        get("/v1/host", Reader, AnyHost, Safe)
            .summary("Describes the host that answers").answers::<Host>("The host."),
        get("/v1/hosts", Reader, AnyHost, Safe)
            .summary("Lists the hosts of the lattice").query::<ByName>().answers::<Hosts>("The hosts."),
        get("/v1/apps", Namespace, AnyHost, Safe).reading_records()
            .summary("Lists the deployed apps").query::<crate::AppQuery>().answers::<Apps>("The apps."),
        get("/v1/revisions", Namespace, AnyHost, Safe).reading_records()
            .summary("Lists the revisions of apps: the current one, and those that can be deployed again")
            .query::<ByName>()
            .answers::<Revisions>("The revisions."),
        get("/v1/manifest", Namespace, AnyHost, Safe).reading_records()
            .summary("Returns the manifest of what is deployed, or of an earlier revision")
            .query::<ManifestQuery>()
            .answers::<DeployedManifest>("The manifest."),
        post("/v1/rollback", Namespace, Leader, ById)
            .summary("Deploys an earlier revision of an app again; data stays as it is")
            .takes::<RollBack>()
            .answers::<Changed>("The revision is deployed, and this host has applied the change."),
        delete("/v1/apps/{namespace}/{app}", Namespace, Leader, ById).brief()
            .summary("Deletes an app; data that its providers stored stays on disk")
            .query::<crate::DeleteAppQuery>()
        .answers::<Changed>("The app is deleted, and this host has applied the change."),
        get("/v1/actors", Namespace, AnyHost, Safe).reading_records()
            .summary("Lists the deployed actors and their state on this host")
            .query::<ByName>()
            .answers::<Actors>("The actors."),
        get("/v1/exports", Namespace, AnyHost, Safe).reading_records()
            .summary("Returns the interfaces that an actor exports, as WIT")
            .query::<crate::ExportsQuery>()
            .answers::<crate::ExportedWit>("The interfaces."),
        get("/v1/providers", Namespace, AnyHost, Safe).reading_records()
            .summary("Lists the deployed providers and their state on this host")
            .query::<ProviderQuery>()
            .answers::<Providers>("The providers."),
        get("/v1/backups", Admin, AnyHost, Safe)
            .summary("Lists the scheduled backups of a provider")
            .query::<BackupQuery>()
            .answers::<StoredBackups>("The backups."),
        post("/v1/backups", Admin, AnyHost, Never)
            .summary("Starts a backup of a provider's files")
            .about("Read the backup from `/v1/transfer/data`. A transfer is cancelled after two minutes without a \
                request.")
            .takes::<BeginBackup>()
            .answers::<Transfer>("The transfer has begun."),
        post("/v1/restores", Admin, AnyHost, Never)
            .summary("Starts to replace the files of a provider by a backup")
            .about("Write the backup to `/v1/transfer/data`, unless it is a scheduled one. Nothing is replaced before all of it is verified.")
            .takes::<BeginRestore>()
            .answers::<Transfer>("The transfer has begun."),
        get("/v1/transfer", Admin, AnyHost, Safe)
            .summary("Returns the progress of a backup or a restore")
            .query::<TransferQuery>()
            .answers::<Transfer>("The transfer."),
        delete("/v1/transfer", Admin, AnyHost, Never)
            .summary("Cancels a backup or a restore, or releases a finished transfer")
            .query::<TransferQuery>()
            .answers::<Transfer>("The transfer as it was."),
        Operation {
            answers: Content::Bytes("application/octet-stream"),
            response_description: "At most 4 MiB. Empty if no more is ready: the backup is complete once its step is `done` and its `bytes` were read.",
            ..get("/v1/transfer/data", Admin, AnyHost, Safe)
            .summary("Returns the next part of a backup, or the last part again").query::<TransferQuery>()
        },
        Operation {
            takes: Content::Bytes("application/octet-stream"),
            request_description: "At most 4 MiB.",
            ..put("/v1/transfer/data", Admin, AnyHost, Safe)
            .summary("Uploads the next part of a backup to restore").query::<TransferQuery>()
        }
        .answers::<Transfer>("The transfer."),
        get("/v1/files", Admin, AnyHost, Safe)
            .summary("Lists the files of providers in this host's data folder").answers::<StoreFiles>("The files."),
        post("/v1/files/fetch", Admin, AnyHost, Never)
            .summary("Tells this host to fetch the file of a provider that moves to it")
            .takes::<FetchFile>()
            .answers::<Transfer>("The transfer has begun."),
        post("/v1/files/blocks", Admin, AnyHost, Never).untraced()
            .summary("Tells this host to offer the changed blocks of a provider's file")
            .takes::<SendBlocks>()
            .answers::<Transfer>("The transfer has begun."),
        get("/v1/links", Namespace, AnyHost, Safe).reading_records()
            .summary("Lists the links: what the imports of actors resolve to")
            .query::<ByName>()
            .answers::<Links>("The links."),
        put("/v1/links", Namespace, Leader, ById).brief()
            .summary("Links an import of an actor, until a changed manifest of the app is deployed")
            .takes::<PutLink>()
            .answers::<Changed>("The import is linked, and this host has applied the change."),
        delete("/v1/links", Namespace, Leader, ById).brief()
            .summary("Deletes a link, until a changed manifest of the app is deployed")
            .takes::<DeleteLink>()
            .answers::<Changed>("The link is deleted, and this host has applied the change."),
        get("/v1/subscriptions", Namespace, AnyHost, Safe).reading_records()
            .summary("Lists the subscriptions of actors to messages")
            .query::<ByName>()
            .answers::<Subscriptions>("The subscriptions."),
        get("/v1/watches", Namespace, AnyHost, Safe).reading_records()
            .summary("Lists the watches of actors on keys")
            .query::<ByName>()
            .answers::<Watches>("The watches."),
        put("/v1/placements", Namespace, Leader, ById).brief()
            .summary("Places an actor on a host; an actor with placements runs only on those hosts")
        .takes::<Placement>()
        .answers::<Changed>("The actor is placed, and this host has applied the change."),
        delete("/v1/placements", Namespace, Leader, ById).brief()
            .summary("Removes an actor's placement on a host; an actor without placements runs on every host")
        .takes::<Placement>()
        .answers::<Changed>("The placement is removed, and this host has applied the change."),
        get("/v1/rollouts", Namespace, AnyHost, Safe).reading_records()
            .summary("Lists the last rollout of each app")
            .query::<RolloutQuery>()
            .answers::<Rollouts>("The rollouts."),
        post("/v1/rollouts", Namespace, Leader, ById).brief()
            .summary("Pauses, resumes, promotes or aborts the rollout of an app")
            .takes::<ChangeRollout>()
            .answers::<Changed>("This host has applied the change."),
        get("/v1/events", Namespace, Controller, Safe)
            .summary("Lists events: changes by operators and automatic actions")
            .query::<EventQuery>()
            .answers::<Events>("The events."),
        get("/v1/schedules", Namespace, Controller, Safe).reading_records()
            .summary("Lists the schedules, with their last runs and next ticks")
            .query::<ByName>()
            .answers::<Schedules>("The schedules."),
        post("/v1/schedules/run", Namespace, Leader, Never)
            .summary("Runs a schedule once")
            .takes::<RunSchedule>()
            .answers::<ScheduleRun>("How the run has ended, or `started` if it takes longer than 150 s."),
        put("/v1/cordons", Admin, Leader, ById).brief()
            .summary("Cordons a host")
            .takes::<Cordon>()
            .answers::<Changed>("The host is cordoned."),
        delete("/v1/cordons", Admin, Leader, ById).brief()
            .summary("Lets the planner choose a host again")
            .takes::<NamedHost>()
            .answers::<Changed>("The host is not cordoned."),
        delete("/v1/hosts", Admin, Leader, ById).brief()
            .summary("Forgets a host that is gone")
            .takes::<NamedHost>()
            .answers::<Changed>("The host is forgotten."),
        get("/v1/capacity", Reader, AnyHost, Safe).reading_records()
            .summary("Reports how many hosts each region needs")
            .query::<CapacityQuery>()
            .answers::<Capacity>("The regions."),
        get("/v1/tokens", Admin, AnyHost, Safe).reading_records()
            .summary("Lists the named tokens")
            .query::<ByName>()
            .answers::<Tokens>("The tokens."),
        put("/v1/tokens", Admin, Leader, ById).brief()
            .summary("Creates a token")
            .takes::<PutToken>()
            .answers::<Changed>("This host accepts the token."),
        delete("/v1/tokens", Admin, Leader, ById).brief()
            .summary("Revokes a token")
            .takes::<DeleteToken>()
            .answers::<Changed>("This host refuses the token."),
        get("/v1/policies", Namespace, AnyHost, Safe).reading_records()
            .summary("Lists the policies of namespaces")
            .query::<ByName>()
            .answers::<Policies>("The policies. With a name, the policy of that namespace, even if it has no apps."),
        post("/v1/policies", Admin, Leader, ById).brief()
            .summary("Adds or removes rules and limits in the policy of a namespace")
            .takes::<ChangePolicy>()
            .answers::<Changed>("This host has applied the change. The warnings name deployed apps that break a rule."),
        delete("/v1/policies", Admin, Leader, ById).brief()
            .summary("Returns a namespace to the default policy")
            .takes::<DeletePolicy>()
            .answers::<Changed>("This host has applied the change."),
        get("/v1/applied", Namespace, AnyHost, Safe)
            .summary("Waits up to 5 s until all running hosts serve a change")
            .query::<AppliedQuery>()
            .answers::<Applied>("The hosts that do not serve the change yet."),
        get("/v1/quotas", Reader, AnyHost, Safe).reading_records()
            .summary("Lists the quotas of namespaces, and what this host has refused because of them")
            .query::<ByName>()
            .answers::<Quotas>("The quotas."),
        put("/v1/quotas", Admin, Leader, ById).brief()
            .summary("Sets the quota of a namespace, replacing any previous one")
            .takes::<PutQuota>()
            .answers::<Changed>("The quota is set, and this host has applied the change."),
        delete("/v1/quotas", Admin, Leader, ById).brief()
            .summary("Deletes the quota of a namespace")
            .takes::<DeleteQuota>()
            .answers::<Changed>("The quota is deleted, and this host has applied the change."),
        get("/v1/conditions", Namespace, AnyHost, Safe)
            .summary("Lists conditions: where the actual state differs from the desired one")
            .about("Lists the conditions of the responding host, or with `hosts` the conditions of all hosts.")
            .query::<ConditionQuery>()
            .answers::<Conditions>("The conditions; empty if the desired state is reached."),
        get("/v1/problems", Namespace, AnyHost, Safe)
            .summary("Lists what is wrong on all hosts, with causes before their effects")
            .answers::<problems::Problems>("The problems."),
        get("/v1/artifacts", Reader, AnyHost, Safe).reading_records()
            .summary("Lists the components on this host's disk or on all hosts, most recently used first")
        .query::<ArtifactQuery>()
        .answers::<Artifacts>("The components."),
        post("/v1/artifacts/gc", Admin, AnyHost, Never)
            .summary("Deletes the components that no app uses")
            .takes::<Collect>()
            .answers::<Collected>("The deleted components, or with `dry_run` those that would be deleted."),
        Operation {
            response_description: "The component is stored.",
            missing: Some("The component is not stored."),
            ..head("/v1/artifacts/{digest}", Namespace, ComponentKeeper, Safe)
            .summary("Checks whether this host stores a component")
        },
        Operation {
            answers: Content::Bytes("application/wasm"),
            response_description: "The component.",
            ..get("/v1/artifacts/{digest}", Admin, Controller, Safe)
            .summary("Returns a component, which this host or another one stores")
        },
        Operation {
            takes: Content::Bytes("application/wasm"),
            request_description: "The component, by default at most 256 MiB.",
            ..put("/v1/artifacts/{digest}", Namespace, ComponentKeeper, Safe)
            .summary("Pushes a component, which manifests can then name by its digest")
        }
        .about(
            "The host checks the body against the digest and compiles it before it answers, so that a stored component can run. \
             Two pushes are accepted at once; others wait for up to two minutes. Clients that can only send short messages \
             send parts in order, each with `Content-Range: bytes FIRST-LAST/TOTAL`; each but the last is answered `more: true`.",
        )
        .answers::<Pushed>("The component can run on this host and is stored."),
        post("/v1/deploy", Namespace, Leader, ById)
            .summary("Deploys an app by its manifest")
            .about(
                "Deploying the same manifest again changes nothing and keeps links that were changed at run time; any other \
                 manifest resets those links.",
            )
            .takes::<Deploy>()
            .answers::<Changed>("The app is deployed or its `rollout` has begun, and this host has applied the change except for the listed conditions."),
        post("/v1/call", Namespace, AnyHost, Never).untraced()
            .summary("Calls an exported function of an actor")
            .about(
                "The call is admitted, limited and measured like an external request, and ends if the client disconnects. A \
                 failure has `may_have_started`.",
            )
            .takes::<Call>()
            .answers::<Called>("The function returned."),
        Operation {
            answers: Content::Text("application/x-ndjson"),
            response_description: "One JSON object per line.",
            ..get("/v1/logs", Namespace, AnyHost, Safe)
            .summary("Reads the last lines of the log").query::<LogQuery>()
        },
        get("/v1/stats", Namespace, AnyHost, Safe)
            .summary("Returns rates, errors and durations of all hosts")
            .query::<StatsQuery>()
            .answers::<Stats>("The counts."),
        get("/v1/traces", Namespace, AnyHost, Safe)
            .summary("Lists the requests whose spans hosts have in memory")
            .query::<TracesQuery>()
            .answers::<Traces>("The requests."),
        get("/v1/trace", Namespace, AnyHost, Safe)
            .summary("Gathers the spans of a trace from all hosts")
            .query::<TraceQuery>()
            .answers::<Trace>("The spans; none if no host has any."),
        Operation {
            answers: Content::Text("application/x-ndjson"),
            response_description: "One JSON object per line: an invocation with `function`, `arguments` and `result`, or a `message`.",
            ..get("/v1/spy", Namespace, AnyHost, Safe)
            .summary("Shows invocations of an actor with their payloads as they end")
                .about("Requires the permission to see payloads, and is recorded as an event.")
                .query::<SpyQuery>()
        },
        get("/v1/recordings", Namespace, AnyHost, Safe)
            .summary("Lists the recorded calls on all hosts")
            .query::<crate::RecordingsQuery>()
            .answers::<crate::Recordings>("The recordings, without their payloads."),
        get("/v1/recording", Namespace, AnyHost, Safe)
            .summary("Reads the recordings of a request")
            .about("Requires the permission to see payloads, and is recorded as an event.")
            .query::<crate::RecordingQuery>()
            .answers::<crate::RecordingFile>("The file that `weft replay` reads."),
        Operation {
            answers: Content::Bytes("application/wasm"),
            response_description: "The artifact.",
            ..get("/v1/recording/artifact", Namespace, AnyHost, Safe)
            .summary("Reads a component that a replay needs")
                .about("Requires the permission to see payloads.")
                .query::<crate::RecordedArtifactQuery>()
        },
        post("/v1/rehearse", Namespace, Leader, Never)
            .summary("Replays recent recordings on a manifest, without deploying it")
            .about("It is recorded as an event.")
            .takes::<crate::Rehearse>()
            .answers::<crate::Rehearsal>("The result on all hosts."),
        post("/v1/recordings/read", Admin, AnyHost, Never)
            .summary("Reads a recording of this host for another host")
            .takes::<crate::RecordingQuery>()
            .answers::<crate::RecordingFile>("The recording."),
        post("/v1/recordings/parts", Admin, AnyHost, Never)
            .summary("Returns the nested calls that this host has run for another host")
            .takes::<crate::RecordedParts>()
            .answers::<crate::RecordingFile>("The nested calls."),
        post("/v1/recordings/rehearse", Admin, AnyHost, Never)
            .summary("Rehearses a manifest on the recordings of this host, for the leader")
            .takes::<crate::RehearseHere>()
            .answers::<crate::Rehearsal>("The result on this host."),
        get("/v1/profile", Namespace, AnyHost, Safe)
            .summary("Samples the stacks of an actor's guests on all hosts for a second")
            .query::<ProfileQuery>()
            .answers::<Profile>("The samples."),
        post("/v1/stores", Stores, AnyHost, Never).untraced()
            .summary("Reads or changes what a provider stores for an app")
            .about("A token needs the permission `stores`. In a lattice, each request is recorded as an event.")
            .takes::<StoreRequest>()
            .answers::<StoreResult>("The result."),
        post("/v1/schema", Admin, AnyHost, Never)
            .summary("Runs schema migrations; the leader sends it to the host that has the database")
            .takes::<MigrateSchema>()
            .answers::<MigratedSchema>("Which of them ran."),
        post("/v1/events/access", Admin, Leader, Never)
            .summary("Records an access to payloads or a store; hosts send it to the leader")
            .takes::<DataAccess>()
            .answers::<AnyObject>("The event is recorded."),
        get("/v1/messages/dead", Namespace, AnyHost, Safe)
            .summary("Lists dead messages, whose handler failed too often")
            .query::<DeadMessageQuery>()
            .answers::<DeadMessages>("The messages."),
        post("/v1/messages/retry", Namespace, Leader, Never)
            .summary("Delivers dead messages again")
            .takes::<RetryMessages>()
            .answers::<Retried>("The messages are queued for delivery again."),
        get("/v1/jobs", Namespace, AnyHost, Safe)
            .summary("Lists queues and their jobs")
            .query::<JobQuery>()
            .answers::<Jobs>("The queues and jobs."),
        post("/v1/jobs/retry", Namespace, Leader, Never)
            .summary("Makes dead or scheduled jobs due at once")
            .takes::<ChangeJobs>()
            .answers::<ChangedJobs>("The jobs are due."),
        post("/v1/jobs/cancel", Namespace, Leader, Never)
            .summary("Deletes jobs that are not running")
            .takes::<ChangeJobs>()
            .answers::<ChangedJobs>("The jobs are deleted."),
        get("/v1/faults", Namespace, AnyHost, Safe)
            .summary("Lists the injected faults that have not ended")
            .query::<ByName>()
            .answers::<InjectedFaults>("The faults."),
        put("/v1/faults", Namespace, Leader, ById).brief()
            .summary("Injects delays or failures into the calls of an actor, for a limited time")
            .takes::<PutFault>()
            .answers::<Changed>("The fault is injected, and this host has applied the change."),
        delete("/v1/faults", Namespace, Leader, ById).brief()
            .summary("Ends injected faults")
            .takes::<DeleteFault>()
            .answers::<Changed>("The faults have ended, and this host has applied the change."),
        get("/v1/diagnostics", Reader, AnyHost, Safe)
            .summary("Checks NATS, clocks, disks, swap, builds and certificates of all hosts")
            .query::<DiagnosticsQuery>()
            .answers::<Diagnostics>("The findings."),
        get("/v1/openapi.json", Namespace, AnyHost, Safe)
            .summary("Returns this document").answers::<AnyObject>("This document."),
        get("/v1/controllers", Reader, LeaderIfReachable, Safe)
            .summary("Lists the hosts that share the control store")
            .answers::<Controllers>("The controllers, as their leader sees them."),
        post("/v1/controllers/remove", Admin, Leader, Never)
            .summary("Removes a controller")
            .about("Refused if the others would have no majority.")
            .takes::<ControllerName>()
            .answers::<Controllers>("The controller is removed."),
        post("/v1/controllers/replace", Admin, Leader, Never)
            .summary("Replaces a controller that is gone by another one")
            .about("The replacement is atomic, and repeating the request has no effect.")
            .takes::<ReplaceController>()
            .answers::<Controllers>("The new controller is a voter."),
        post("/v1/controllers/transfer", Admin, Leader, Never)
            .summary("Makes another controller the leader")
            .takes::<ControllerName>()
            .answers::<Controllers>("The controllers after the transfer."),
        post("/v1/controller/restore", Admin, RecordKeeper, Never)
            .summary("Replaces the records of the control store with another host's copy")
            .about(
                "For a controller whose records were lost or are older than those of other hosts. The controller's own records \
                 are replaced.",
            )
            .takes::<Restore>()
            .answers::<TakenOver>("The lattice uses those records."),
        post("/v1/controller/reset", Admin, RecordKeeper, Never)
            .summary("Replaces the records of all hosts with the controller's")
            .about("Hosts drop the records of any other control store and stop serving what only those records deploy.")
            .takes::<Reset>()
            .answers::<TakenOver>("All hosts use the controller's records."),
        get("/v1/controller/records", Admin, Controller, Safe)
            .summary("Returns records of the control store as they are stored, for an archive")
            .about(
                "The result is paginated: set `after` to the last key of the previous page. If `store` or `index` \
                 has changed between two pages, start again.",
            )
            .query::<RecordQuery>()
            .answers::<StoredRecords>("The records."),
        post("/v1/controller/import", Admin, RecordKeeper, Never)
            .summary("Replaces the records of the control store from an archive")
            .about(
                "Push the components first. Unless `replace` is set, the import is rejected if the controller has \
                 records, or if another host has records that the archive lacks. It is always rejected while \
                 there are several controllers. The body is limited to 128 MiB.",
            )
            .takes::<Import>()
            .answers::<Imported>("The lattice uses the records of the archive."),
        get("/v1/secrets", Namespace, AnyHost, Safe).reading_records()
            .summary("Lists secrets with their versions and users, never their values")
            .query::<ByName>()
            .answers::<Secrets>("The secrets."),
        put("/v1/secrets", Namespace, Leader, ById).brief()
            .summary("Stores the next version of a secret, sealed by the client")
            .takes::<PutSecret>()
            .answers::<Changed>(
                "The secret is stored, and this host has applied the change: new invocations get the new value.",
            ),
        delete("/v1/secrets", Namespace, Leader, ById).brief()
            .summary("Deletes a secret: actors lose it at once, open providers keep the value that they have")
        .takes::<DeleteSecret>()
        .answers::<Changed>("The secret is deleted."),
        post("/v1/secrets/reseal", Admin, Leader, Never)
            .summary("Reloads the root keys and seals all secrets to the newest one")
            .answers::<Changed>("All secrets are sealed to the newest root key."),
        post("/v1/moves", Namespace, Leader, Never)
            .summary("Starts moving the data of key-value, sql and blob-store providers to the backends or addresses that a manifest \
             names for them")
        .takes::<BeginMoves>()
        .answers::<Moves>("The active moves; `GET /v1/providers` shows their progress."),
        post("/v1/providers/move", Admin, Leader, Never).brief()
            .summary("Moves the data of a provider whose backend stores it on one host to another host")
        .takes::<MoveToHost>()
        .answers::<Moves>("The move; none if the host has the data already, or if nothing is copied."),
        delete("/v1/moves", Namespace, Leader, Never)
            .summary("Cancels a move: the provider keeps its current backend")
            .takes::<CancelMove>()
            .answers::<CancelledMove>("The move is cancelled."),
    ]
}

/// A JSON object of any content.
type AnyObject = serde_json::Map<String, serde_json::Value>;
