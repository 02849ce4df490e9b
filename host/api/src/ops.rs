//! Declares each operation of the API, for the router, the clients and the OpenAPI document.
//!
//! A row has the operation's name, the types of its query, request body and response, and then its method and properties.

use http::Method;

use crate::Access::{Admin, Namespace, Reader, Stores};
use crate::AnsweredBy::{AnyHost, ComponentKeeper, Controller, Leader, LeaderIfReachable, RecordKeeper};
use crate::Repeat::{ById, Never, Safe};
use crate::*;

/// A JSON object of any content.
pub type AnyObject = serde_json::Map<String, serde_json::Value>;

macro_rules! operations {
    ($(
        $name:ident: <$query:ty, $body:ty, $response:ty> = $method:ident($path:literal, $($property:ident),+)
        $(.$setting:ident($($text:literal)?))+;
    )+) => {
        $(
            #[doc = concat!("`", stringify!($method), " ", $path, "`")]
            pub const $name: Op<$query, $body, $response> = Op::new(Method::$method, $path);
        )+

        pub(crate) fn all() -> Vec<Operation> {
            vec![$(Operation::new($name, $($property),+)$(.$setting($($text)?))+),+]
        }
    };
}

operations! {
    GET_HOST: <Empty, Empty, Host> = GET("/v1/host", Reader, AnyHost, Safe)
        .summary("Describes the host that answers")
        .answers("The host.");
    LIST_HOSTS: <ByName, Empty, Hosts> = GET("/v1/hosts", Reader, AnyHost, Safe)
        .summary("Lists the hosts of the lattice")
        .answers("The hosts.");
    LIST_APPS: <AppQuery, Empty, Apps> = GET("/v1/apps", Namespace, AnyHost, Safe).reading_records()
        .summary("Lists the deployed apps")
        .answers("The apps.");
    LIST_REVISIONS: <ByName, Empty, Revisions> = GET("/v1/revisions", Namespace, AnyHost, Safe).reading_records()
        .summary("Lists the revisions of apps: the current one, and those that can be deployed again")
        .answers("The revisions.");
    GET_MANIFEST: <ManifestQuery, Empty, DeployedManifest> = GET("/v1/manifest", Namespace, AnyHost, Safe).reading_records()
        .summary("Returns the manifest of what is deployed, or of an earlier revision")
        .answers("The manifest.");
    ROLL_BACK: <Empty, RollBack, Changed> = POST("/v1/rollback", Namespace, Leader, ById)
        .summary("Deploys an earlier revision of an app again; data stays as it is")
        .answers("The revision is deployed, and this host has applied the change.");
    DELETE_APP: <DeleteAppQuery, Empty, Changed> = DELETE("/v1/apps/{namespace}/{app}", Namespace, Leader, ById)
        .summary("Deletes an app; data that its providers stored stays on disk")
        .answers("The app is deleted, and this host has applied the change.");
    LIST_ACTORS: <ByName, Empty, Actors> = GET("/v1/actors", Namespace, AnyHost, Safe).reading_records()
        .summary("Lists the deployed actors and their state on this host")
        .answers("The actors.");
    GET_EXPORTS: <ExportsQuery, Empty, ExportedWit> = GET("/v1/exports", Namespace, AnyHost, Safe).reading_records()
        .summary("Returns the interfaces that an actor exports, as WIT")
        .answers("The interfaces.");
    LIST_PROVIDERS: <ProviderQuery, Empty, Providers> = GET("/v1/providers", Namespace, AnyHost, Safe).reading_records()
        .summary("Lists the deployed providers and their state on this host")
        .answers("The providers.");
    LIST_REPLICATED_STORES: <ByName, Empty, ReplicatedStores> = GET("/v1/replicated-stores", Admin, LeaderIfReachable, Safe)
        .summary("Lists the stores on the NATS servers of the lattice, also those that no app uses")
        .answers("The stores.");
    DELETE_REPLICATED_STORE: <Empty, DeleteReplicatedStore, ReplicatedStore> = DELETE("/v1/replicated-stores", Admin, Leader, Never)
        .summary("Deletes a store that no app uses from the NATS servers of the lattice, with all of its data")
        .answers("The store as it was.");
    LIST_BACKUPS: <BackupQuery, Empty, StoredBackups> = GET("/v1/backups", Admin, AnyHost, Safe)
        .summary("Lists the scheduled backups of a provider")
        .answers("The backups.");
    BEGIN_BACKUP: <Empty, BeginBackup, Transfer> = POST("/v1/backups", Admin, AnyHost, Never)
        .summary("Starts a backup of a provider's files")
        .about("Read the backup from `/v1/transfer/data`. A transfer is cancelled after two minutes without a \
            request.")
        .answers("The transfer has begun.");
    BEGIN_RESTORE: <Empty, BeginRestore, Transfer> = POST("/v1/restores", Admin, AnyHost, Never)
        .summary("Starts to replace the files of a provider by a backup")
        .about("Write the backup to `/v1/transfer/data`, unless it is a scheduled one. Nothing is replaced before all of it is verified.")
        .answers("The transfer has begun.");
    GET_TRANSFER: <TransferQuery, Empty, Transfer> = GET("/v1/transfer", Admin, AnyHost, Safe)
        .summary("Returns the progress of a backup or a restore")
        .answers("The transfer.");
    END_TRANSFER: <TransferQuery, Empty, Transfer> = DELETE("/v1/transfer", Admin, AnyHost, Never)
        .summary("Cancels a backup or a restore, or releases a finished transfer")
        .answers("The transfer as it was.");
    READ_TRANSFER: <TransferQuery, Empty, Octets> = GET("/v1/transfer/data", Admin, AnyHost, Safe)
        .summary("Returns the next part of a backup, or the last part again")
        .answers("At most 4 MiB. Empty if no more is ready: the backup is complete once its step is `done` and its `bytes` were read.");
    WRITE_TRANSFER: <TransferQuery, Octets, Transfer> = PUT("/v1/transfer/data", Admin, AnyHost, Safe)
        .summary("Uploads the next part of a backup to restore")
        .takes("At most 4 MiB.")
        .answers("The transfer.");
    LIST_FILES: <Empty, Empty, StoreFiles> = GET("/v1/files", Admin, AnyHost, Safe)
        .summary("Lists the files of providers in this host's data folder")
        .answers("The files.");
    FETCH_FILE: <Empty, FetchFile, Transfer> = POST("/v1/files/fetch", Admin, AnyHost, Never)
        .summary("Tells this host to fetch the file of a provider that moves to it")
        .answers("The transfer has begun.");
    SEND_BLOCKS: <Empty, SendBlocks, Transfer> = POST("/v1/files/blocks", Admin, AnyHost, Never).untraced()
        .summary("Tells this host to offer the changed blocks of a provider's file")
        .answers("The transfer has begun.");
    LIST_LINKS: <ByName, Empty, Links> = GET("/v1/links", Namespace, AnyHost, Safe).reading_records()
        .summary("Lists the links: what the imports of actors resolve to")
        .answers("The links.");
    PUT_LINK: <Empty, PutLink, Changed> = PUT("/v1/links", Namespace, Leader, ById)
        .summary("Links an import of an actor, until a changed manifest of the app is deployed")
        .answers("The import is linked, and this host has applied the change.");
    DELETE_LINK: <Empty, DeleteLink, Changed> = DELETE("/v1/links", Namespace, Leader, ById)
        .summary("Deletes a link, until a changed manifest of the app is deployed")
        .answers("The link is deleted, and this host has applied the change.");
    LIST_SUBSCRIPTIONS: <ByName, Empty, Subscriptions> = GET("/v1/subscriptions", Namespace, AnyHost, Safe).reading_records()
        .summary("Lists the subscriptions of actors to messages")
        .answers("The subscriptions.");
    LIST_WATCHES: <ByName, Empty, Watches> = GET("/v1/watches", Namespace, AnyHost, Safe).reading_records()
        .summary("Lists the watches of actors on keys")
        .answers("The watches.");
    PUT_PLACEMENT: <Empty, Placement, Changed> = PUT("/v1/placements", Namespace, Leader, ById)
        .summary("Places an actor on a host; an actor with placements runs only on those hosts")
        .answers("The actor is placed, and this host has applied the change.");
    DELETE_PLACEMENT: <Empty, Placement, Changed> = DELETE("/v1/placements", Namespace, Leader, ById)
        .summary("Removes an actor's placement on a host; an actor without placements runs on every host")
        .answers("The placement is removed, and this host has applied the change.");
    LIST_ROLLOUTS: <RolloutQuery, Empty, Rollouts> = GET("/v1/rollouts", Namespace, AnyHost, Safe).reading_records()
        .summary("Lists the last rollout of each app")
        .answers("The rollouts.");
    CHANGE_ROLLOUT: <Empty, ChangeRollout, Changed> = POST("/v1/rollouts", Namespace, Leader, ById)
        .summary("Pauses, resumes, promotes or aborts the rollout of an app")
        .answers("This host has applied the change.");
    LIST_EVENTS: <EventQuery, Empty, Events> = GET("/v1/events", Namespace, Controller, Safe)
        .summary("Lists events: changes by operators and automatic actions")
        .answers("The events.");
    LIST_SCHEDULES: <ByName, Empty, Schedules> = GET("/v1/schedules", Namespace, Controller, Safe).reading_records()
        .summary("Lists the schedules, with their last runs and next ticks")
        .answers("The schedules.");
    RUN_SCHEDULE: <Empty, RunSchedule, ScheduleRun> = POST("/v1/schedules/run", Namespace, Leader, Never)
        .summary("Runs a schedule once")
        .answers("How the run has ended, or `started` if it takes longer than 150 s.");
    PUT_CORDON: <Empty, Cordon, Changed> = PUT("/v1/cordons", Admin, Leader, ById)
        .summary("Cordons a host")
        .answers("The host is cordoned.");
    DELETE_CORDON: <Empty, NamedHost, Changed> = DELETE("/v1/cordons", Admin, Leader, ById)
        .summary("Lets the planner choose a host again")
        .answers("The host is not cordoned.");
    FORGET_HOST: <Empty, NamedHost, Changed> = DELETE("/v1/hosts", Admin, Leader, ById)
        .summary("Forgets a host that is gone")
        .answers("The host is forgotten.");
    GET_CAPACITY: <CapacityQuery, Empty, Capacity> = GET("/v1/capacity", Reader, AnyHost, Safe).reading_records()
        .summary("Reports how many hosts each region needs")
        .answers("The regions.");
    LIST_TOKENS: <ByName, Empty, Tokens> = GET("/v1/tokens", Admin, AnyHost, Safe).reading_records()
        .summary("Lists the named tokens")
        .answers("The tokens.");
    PUT_TOKEN: <Empty, PutToken, Changed> = PUT("/v1/tokens", Admin, Leader, ById)
        .summary("Creates a token")
        .answers("This host accepts the token.");
    DELETE_TOKEN: <Empty, DeleteToken, Changed> = DELETE("/v1/tokens", Admin, Leader, ById)
        .summary("Revokes a token")
        .answers("This host refuses the token.");
    LIST_POLICIES: <ByName, Empty, Policies> = GET("/v1/policies", Namespace, AnyHost, Safe).reading_records()
        .summary("Lists the policies of namespaces")
        .answers("The policies. With a name, the policy of that namespace, even if it has no apps.");
    CHANGE_POLICY: <Empty, ChangePolicy, Changed> = POST("/v1/policies", Admin, Leader, ById)
        .summary("Adds or removes rules and limits in the policy of a namespace")
        .answers("This host has applied the change. The warnings name deployed apps that break a rule.");
    DELETE_POLICY: <Empty, DeletePolicy, Changed> = DELETE("/v1/policies", Admin, Leader, ById)
        .summary("Returns a namespace to the default policy")
        .answers("This host has applied the change.");
    AWAIT_APPLIED: <AppliedQuery, Empty, Applied> = GET("/v1/applied", Namespace, AnyHost, Safe)
        .summary("Waits up to 5 s until all running hosts serve a change")
        .answers("The hosts that do not serve the change yet.");
    LIST_QUOTAS: <ByName, Empty, Quotas> = GET("/v1/quotas", Reader, AnyHost, Safe).reading_records()
        .summary("Lists the quotas of namespaces, and what this host has refused because of them")
        .answers("The quotas.");
    PUT_QUOTA: <Empty, PutQuota, Changed> = PUT("/v1/quotas", Admin, Leader, ById)
        .summary("Sets the quota of a namespace, replacing any previous one")
        .answers("The quota is set, and this host has applied the change.");
    DELETE_QUOTA: <Empty, DeleteQuota, Changed> = DELETE("/v1/quotas", Admin, Leader, ById)
        .summary("Deletes the quota of a namespace")
        .answers("The quota is deleted, and this host has applied the change.");
    LIST_CERTIFICATES: <Empty, Empty, Certificates> = GET("/v1/certificates", Namespace, AnyHost, Safe).reading_records()
        .summary("Lists the host names of routes, and the state of their certificates")
        .answers("The names. No private key is ever returned.");
    ENABLE_HTTPS: <Empty, EnableHttps, Changed> = PUT("/v1/https", Admin, Leader, Never)
        .summary("Accepts the terms of a certificate authority, and orders a certificate for each host name of a route")
        .answers("The lattice has an account at the authority. `GET /v1/certificates` shows the orders.");
    DISABLE_HTTPS: <Empty, Empty, Changed> = DELETE("/v1/https", Admin, Leader, Never)
        .summary("Stops ordering and renewing certificates")
        .answers("Nothing is ordered any more. Hosts serve their certificates until these expire.");
    LIST_CONDITIONS: <ConditionQuery, Empty, Conditions> = GET("/v1/conditions", Namespace, AnyHost, Safe)
        .summary("Lists conditions: where the actual state differs from the desired one")
        .about("Lists the conditions of the responding host, or with `hosts` the conditions of all hosts.")
        .answers("The conditions; empty if the desired state is reached.");
    LIST_PROBLEMS: <Empty, Empty, problems::Problems> = GET("/v1/problems", Namespace, AnyHost, Safe)
        .summary("Lists what is wrong on all hosts, with causes before their effects")
        .answers("The problems.");
    LIST_ARTIFACTS: <ArtifactQuery, Empty, Artifacts> = GET("/v1/artifacts", Reader, AnyHost, Safe).reading_records()
        .summary("Lists the components on this host's disk or on all hosts, most recently used first")
        .answers("The components.");
    COLLECT_ARTIFACTS: <Empty, Collect, Collected> = POST("/v1/artifacts/gc", Admin, AnyHost, Never)
        .summary("Deletes the components that no app uses")
        .answers("The deleted components, or with `dry_run` those that would be deleted.");
    HAS_ARTIFACT: <Empty, Empty, Empty> = HEAD("/v1/artifacts/{digest}", Namespace, ComponentKeeper, Safe)
        .summary("Checks whether this host stores a component")
        .answers("The component is stored.")
        .missing("The component is not stored.");
    GET_ARTIFACT: <Empty, Empty, Wasm> = GET("/v1/artifacts/{digest}", Admin, Controller, Safe)
        .summary("Returns a component, which this host or another one stores")
        .answers("The component.");
    PUT_ARTIFACT: <PushQuery, Wasm, Pushed> = PUT("/v1/artifacts/{digest}", Namespace, ComponentKeeper, Safe)
        .summary("Pushes a component, which manifests can then name by its digest")
        .about("The host checks the body against the digest and compiles it before it answers, so that a stored component can run. \
            Two pushes are accepted at once; others wait for up to two minutes. Clients that can only send short messages \
            send parts in order, each with `Content-Range: bytes FIRST-LAST/TOTAL`; each but the last is answered `more: true`. \
            If a patch is rejected with the code `digest`, send the whole component.")
        .takes("The component, by default at most 256 MiB, or a patch against `base`.")
        .answers("The component can run on this host and is stored.");
    DEPLOY: <Empty, Deploy, Changed> = POST("/v1/deploy", Namespace, Leader, ById)
        .summary("Deploys an app by its manifest")
        .about("Deploying the same manifest again changes nothing and keeps links that were changed at run time; any other \
            manifest resets those links.")
        .answers("The app is deployed or its `rollout` has begun, and this host has applied the change except for the listed conditions.");
    CALL: <Empty, Call, Called> = POST("/v1/call", Namespace, AnyHost, Never).untraced()
        .summary("Calls an exported function of an actor")
        .about("The call is admitted, limited and measured like an external request, and ends if the client disconnects. A \
            failure has `may_have_started`.")
        .answers("The function returned.");
    READ_LOGS: <LogQuery, Empty, JsonLines> = GET("/v1/logs", Namespace, AnyHost, Safe)
        .summary("Reads the last lines of the log")
        .answers("One JSON object per line.");
    GET_STATS: <StatsQuery, Empty, Stats> = GET("/v1/stats", Namespace, AnyHost, Safe)
        .summary("Returns rates, errors and durations of all hosts")
        .answers("The counts.");
    LIST_TRACES: <TracesQuery, Empty, Traces> = GET("/v1/traces", Namespace, AnyHost, Safe)
        .summary("Lists the requests whose spans hosts have in memory")
        .answers("The requests.");
    GET_TRACE: <TraceQuery, Empty, Trace> = GET("/v1/trace", Namespace, AnyHost, Safe)
        .summary("Gathers the spans of a trace from all hosts")
        .answers("The spans; none if no host has any.");
    SPY: <SpyQuery, Empty, JsonLines> = GET("/v1/spy", Namespace, AnyHost, Safe)
        .summary("Shows invocations of an actor with their payloads as they end")
        .about("Requires the permission to see payloads, and is recorded as an event.")
        .answers("One JSON object per line: an invocation with `function`, `arguments` and `result`, or a `message`.");
    LIST_RECORDINGS: <RecordingsQuery, Empty, Recordings> = GET("/v1/recordings", Namespace, AnyHost, Safe)
        .summary("Lists the recorded calls on all hosts")
        .answers("The recordings, without their payloads.");
    GET_RECORDING: <RecordingQuery, Empty, RecordingFile> = GET("/v1/recording", Namespace, AnyHost, Safe)
        .summary("Reads the recordings of a request")
        .about("Requires the permission to see payloads, and is recorded as an event.")
        .answers("The file that `weft replay` reads.");
    GET_RECORDED_ARTIFACT: <RecordedArtifactQuery, Empty, Wasm> = GET("/v1/recording/artifact", Namespace, AnyHost, Safe)
        .summary("Reads a component that a replay needs")
        .about("Requires the permission to see payloads.")
        .answers("The artifact.");
    REHEARSE: <Empty, Rehearse, Rehearsal> = POST("/v1/rehearse", Namespace, Leader, Never)
        .summary("Replays recent recordings on a manifest, without deploying it")
        .about("It is recorded as an event.")
        .answers("The result on all hosts.");
    READ_RECORDING_HERE: <Empty, RecordingQuery, RecordingFile> = POST("/v1/recordings/read", Admin, AnyHost, Never)
        .summary("Reads a recording of this host for another host")
        .answers("The recording.");
    READ_RECORDED_PARTS: <Empty, RecordedParts, RecordingFile> = POST("/v1/recordings/parts", Admin, AnyHost, Never)
        .summary("Returns the nested calls that this host has run for another host")
        .answers("The nested calls.");
    REHEARSE_HERE: <Empty, RehearseHere, Rehearsal> = POST("/v1/recordings/rehearse", Admin, AnyHost, Never)
        .summary("Rehearses a manifest on the recordings of this host, for the leader")
        .answers("The result on this host.");
    SAMPLE_PROFILE: <ProfileQuery, Empty, Profile> = GET("/v1/profile", Namespace, AnyHost, Safe)
        .summary("Samples the stacks of an actor's guests on all hosts for a second")
        .answers("The samples.");
    ACCESS_STORE: <Empty, StoreRequest, StoreResult> = POST("/v1/stores", Stores, AnyHost, Never).untraced()
        .summary("Reads or changes what a provider stores for an app")
        .about("A token needs the permission `stores`. In a lattice, each request is recorded as an event.")
        .answers("The result.");
    READ_OBJECT: <ObjectQuery, Empty, Octets> = GET("/v1/stores/object", Stores, AnyHost, Safe)
        .summary("Returns an object of an app's blob store")
        .about("A token needs the permission `stores`. In a lattice, each request is recorded as an event.")
        .answers("The content of the object.");
    WRITE_OBJECT: <ObjectQuery, Octets, StoreResult> = PUT("/v1/stores/object", Stores, AnyHost, Safe).untraced()
        .summary("Writes an object of an app's blob store, and creates its container if necessary")
        .about("A token needs the permission `stores`. In a lattice, each request is recorded as an event.")
        .takes("The content of the object.")
        .answers("An empty result.");
    MIGRATE_SCHEMA: <Empty, MigrateSchema, MigratedSchema> = POST("/v1/schema", Admin, AnyHost, Never)
        .summary("Runs schema migrations; the leader sends it to the host that has the database")
        .answers("Which of them ran.");
    HOLD_WRITES: <Empty, HoldWrites, AnyObject> = POST("/v1/providers/hold", Admin, AnyHost, Never)
        .summary("Pauses the writes to an empty store that a change leaves; the leader sends it to each host")
        .answers("No write is running.");
    END_HOLDS: <Empty, Empty, EndedHolds> = POST("/v1/providers/hold/end", Admin, Leader, Never)
        .summary("Gives up the changes for which writes are paused; a host that has waited too long sends it to the leader")
        .answers("None of these changes can be made after the index.");
    RECORD_ACCESS: <Empty, DataAccess, AnyObject> = POST("/v1/events/access", Admin, Leader, Never)
        .summary("Records an access to payloads or a store; hosts send it to the leader")
        .answers("The event is recorded.");
    LIST_DEAD_MESSAGES: <DeadMessageQuery, Empty, DeadMessages> = GET("/v1/messages/dead", Namespace, AnyHost, Safe)
        .summary("Lists dead messages, whose handler failed too often")
        .answers("The messages.");
    RETRY_MESSAGES: <Empty, RetryMessages, Retried> = POST("/v1/messages/retry", Namespace, Leader, Never)
        .summary("Delivers dead messages again")
        .answers("The messages are queued for delivery again.");
    LIST_JOBS: <JobQuery, Empty, Jobs> = GET("/v1/jobs", Namespace, AnyHost, Safe)
        .summary("Lists queues and their jobs")
        .answers("The queues and jobs.");
    RETRY_JOBS: <Empty, ChangeJobs, ChangedJobs> = POST("/v1/jobs/retry", Namespace, Leader, Never)
        .summary("Makes dead or scheduled jobs due at once")
        .answers("The jobs are due.");
    CANCEL_JOBS: <Empty, ChangeJobs, ChangedJobs> = POST("/v1/jobs/cancel", Namespace, Leader, Never)
        .summary("Deletes jobs that are not running")
        .answers("The jobs are deleted.");
    LIST_FAULTS: <ByName, Empty, InjectedFaults> = GET("/v1/faults", Namespace, AnyHost, Safe)
        .summary("Lists the injected faults that have not ended")
        .answers("The faults.");
    PUT_FAULT: <Empty, PutFault, Changed> = PUT("/v1/faults", Namespace, Leader, ById)
        .summary("Injects delays or failures into the calls of an actor, for a limited time")
        .answers("The fault is injected, and this host has applied the change.");
    DELETE_FAULT: <Empty, DeleteFault, Changed> = DELETE("/v1/faults", Namespace, Leader, ById)
        .summary("Ends injected faults")
        .answers("The faults have ended, and this host has applied the change.");
    PUT_VERBOSITY: <Empty, PutVerbosity, Changed> = PUT("/v1/verbosity", Namespace, Leader, ById)
        .summary("Raises the log level or the sampling of an app, for a limited time")
        .answers("The change is stored, and this host has applied it.");
    DELETE_VERBOSITY: <Empty, DeleteVerbosity, Changed> = DELETE("/v1/verbosity", Namespace, Leader, ById)
        .summary("Returns an app to the log level and the sampling of its hosts")
        .answers("The change is stored, and this host has applied it.");
    GET_DIAGNOSTICS: <DiagnosticsQuery, Empty, Diagnostics> = GET("/v1/diagnostics", Reader, AnyHost, Safe)
        .summary("Checks NATS, clocks, disks, swap, builds and certificates of all hosts")
        .answers("The findings.");
    GET_DOCUMENT: <Empty, Empty, AnyObject> = GET("/v1/openapi.json", Namespace, AnyHost, Safe)
        .summary("Returns this document")
        .answers("This document.");
    LIST_MEMBERS: <Empty, Empty, Members> = GET("/v1/members", Reader, Controller, Safe)
        .summary("Lists the members and invitations of a joined lattice, and the failures that it survives")
        .answers("The members.");
    LIST_CONTROLLERS: <Empty, Empty, Controllers> = GET("/v1/controllers", Reader, LeaderIfReachable, Safe)
        .summary("Lists the hosts that share the control store")
        .answers("The controllers, as their leader sees them.");
    REMOVE_CONTROLLER: <Empty, ControllerName, Controllers> = POST("/v1/controllers/remove", Admin, Leader, Never)
        .summary("Removes a controller")
        .about("Refused if the others would have no majority.")
        .answers("The controller is removed.");
    REPLACE_CONTROLLER: <Empty, ReplaceController, Controllers> = POST("/v1/controllers/replace", Admin, Leader, Never)
        .summary("Replaces a controller that is gone by another one")
        .about("The replacement is atomic, and repeating the request has no effect.")
        .answers("The new controller is a voter.");
    TRANSFER_LEAD: <Empty, ControllerName, Controllers> = POST("/v1/controllers/transfer", Admin, Leader, Never)
        .summary("Makes another controller the leader")
        .answers("The controllers after the transfer.");
    RESTORE_RECORDS: <Empty, Restore, TakenOver> = POST("/v1/controller/restore", Admin, RecordKeeper, Never)
        .summary("Replaces the records of the control store with another host's copy")
        .about("For a controller whose records were lost or are older than those of other hosts. The controller's own records \
            are replaced.")
        .answers("The lattice uses those records.");
    RESET_RECORDS: <Empty, Reset, TakenOver> = POST("/v1/controller/reset", Admin, RecordKeeper, Never)
        .summary("Replaces the records of all hosts with the controller's")
        .about("Hosts drop the records of any other control store and stop serving what only those records deploy.")
        .answers("All hosts use the controller's records.");
    LIST_RECORDS: <RecordQuery, Empty, StoredRecords> = GET("/v1/controller/records", Admin, Controller, Safe)
        .summary("Returns records of the control store as they are stored, for an archive")
        .about("The result is paginated: set `after` to the last key of the previous page. If `store` or `index` \
            has changed between two pages, start again.")
        .answers("The records.");
    IMPORT_RECORDS: <Empty, Import, Imported> = POST("/v1/controller/import", Admin, RecordKeeper, Never)
        .summary("Replaces the records of the control store from an archive")
        .about("Push the components first. Unless `replace` is set, the import is rejected if the controller has \
            records, or if another host has records that the archive lacks. It is always rejected while \
            there are several controllers. The body is limited to 128 MiB.")
        .answers("The lattice uses the records of the archive.");
    LIST_SECRETS: <ByName, Empty, Secrets> = GET("/v1/secrets", Namespace, AnyHost, Safe).reading_records()
        .summary("Lists secrets with their versions and users, never their values")
        .answers("The secrets.");
    PUT_SECRET: <Empty, PutSecret, Changed> = PUT("/v1/secrets", Namespace, Leader, ById)
        .summary("Stores the next version of a secret, sealed by the client")
        .answers("The secret is stored, and this host has applied the change: new invocations get the new value.");
    DELETE_SECRET: <Empty, DeleteSecret, Changed> = DELETE("/v1/secrets", Namespace, Leader, ById)
        .summary("Deletes a secret: actors lose it at once, open providers keep the value that they have")
        .answers("The secret is deleted.");
    RESEAL_SECRETS: <Empty, Empty, Changed> = POST("/v1/secrets/reseal", Admin, Leader, Never)
        .summary("Reloads the root keys and seals all secrets to the newest one")
        .answers("All secrets are sealed to the newest root key.");
    BEGIN_MOVES: <Empty, BeginMoves, Moves> = POST("/v1/moves", Namespace, Leader, Never)
        .summary("Starts moving the data of key-value, sql and blob-store providers to the backends or addresses that a manifest \
            names for them")
        .answers("The active moves; `GET /v1/providers` shows their progress.");
    MOVE_TO_HOST: <Empty, MoveToHost, Moves> = POST("/v1/providers/move", Admin, Leader, Never)
        .summary("Moves the data of a provider whose backend stores it on one host to another host")
        .answers("The move; none if the host has the data already, or if nothing is copied.");
    CANCEL_MOVE: <Empty, CancelMove, CancelledMove> = DELETE("/v1/moves", Namespace, Leader, Never)
        .summary("Cancels a move: the provider keeps its current backend")
        .answers("The move is cancelled.");
}
