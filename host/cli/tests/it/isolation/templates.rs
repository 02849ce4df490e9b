//! Apps with the same code share its machine code, and nothing else.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::future::join_all;
use weft_servers::eventually;

use crate::support::guests::FAULT;
use crate::support::{AppFile, Weft, assert_all_ok, assert_has, guest};

const COMPILED: &str = r#"weft_component_compile_duration_seconds_count{weft_outcome="ok"}"#;
const SAVED: &str = r#"weft_component_start_ups_total{weft_outcome="saved"}"#;
const TEMPLATES: &str = "weft_component_templates";

/// An app whose data, global and start-up all contain its `marker`. Only these and its size differ between tenants.
#[derive(Clone, Copy)]
struct Tenant {
    marker: u32,
    pages: u32,
    /// The pages by which its start-up grows the memory. It fills them with the marker.
    grown: u32,
}

/// The step that an invocation takes after it has checked its memory.
#[derive(Debug, Clone, Copy)]
enum Then {
    Return,
    Trap,
    GrowWithinReserve,
    GrowFar,
}

impl Tenant {
    fn new(number: u32, pages: u32, grown: u32) -> Self {
        Self {
            marker: 0x5eed_0000 + number,
            pages,
            grown,
        }
    }

    /// `probe` returns the size of the memory in pages. It returns 0 if the memory or the global contains anything but zeros and the marker, or if
    /// the start-up has not run exactly once. It then fills all of the memory with a value that no invocation may find.
    fn component(self) -> Vec<u8> {
        let Self { marker, pages, grown } = self;
        let data: String = [marker, grown]
            .iter()
            .flat_map(|word| word.to_le_bytes())
            .map(|byte| format!("\\{byte:02x}"))
            .collect();

        wat::parse_str(format!(
            r#"(component
                (core module $m
                    (memory {pages})
                    (global $own (mut i32) (i32.const {marker}))
                    (data (i32.const 0) "{data}")
                    (func $fill (param $at i32) (param $step i32) (param $value i32)
                        (loop $more (if (i32.lt_u (local.get $at) (i32.shl (memory.size) (i32.const 16))) (then
                            (i32.store (local.get $at) (local.get $value))
                            (local.set $at (i32.add (local.get $at) (local.get $step)))
                            (br $more)))))
                    (func (export "start")
                        (call $fill (i32.shl (memory.grow (i32.load (i32.const 4))) (i32.const 16)) (i32.const 4) (global.get $own))
                        (i32.store (i32.const 4) (i32.const 0))
                        (i32.store (i32.const 8) (i32.xor (i32.load (i32.const 8)) (global.get $own))))
                    (func (export "probe") (param $marker i32) (param $growth i32) (param $traps i32) (result i32)
                        (local $pages i32) (local $at i32) (local $word i32)
                        (local.set $pages (memory.grow (local.get $growth)))
                        (if (i32.or (i32.ne (global.get $own) (local.get $marker))
                                (i32.or (i32.ne (i32.load (i32.const 0)) (local.get $marker)) (i32.ne (i32.load (i32.const 8)) (local.get $marker))))
                            (then (return (i32.const 0))))
                        (loop $more
                            (local.set $word (i32.load (local.get $at)))
                            (if (i32.and (i32.ne (local.get $word) (i32.const 0)) (i32.ne (local.get $word) (local.get $marker)))
                                (then (return (i32.const 0))))
                            (local.set $at (i32.add (local.get $at) (i32.const 4)))
                            (br_if $more (i32.lt_u (local.get $at) (i32.shl (memory.size) (i32.const 16)))))
                        (global.set $own (i32.const -1))
                        (call $fill (i32.const 0) (i32.const 32768) (i32.const -1))
                        (if (local.get $traps) (then unreachable))
                        (local.get $pages)))
                (core instance $i (instantiate $m))
                (func (export "weft-start") (canon lift (core func $i "start")))
                (func $probe (param "marker" u32) (param "growth" u32) (param "traps" bool) (result u32) (canon lift (core func $i "probe")))
                (instance $api (export "probe" (func $probe)))
                (export "test:tenant/api" (instance $api)))"#
        ))
        .unwrap()
    }

    fn app(self) -> String {
        format!("team{}/app{}", self.marker % 2, self.marker)
    }

    async fn deploy(self, weft: &Weft) {
        let app = self.app();
        let (namespace, name) = app.split_once('/').unwrap();
        let file = AppFile::new(&format!(
            "{{ apiVersion: weft/v1, namespace: {namespace}, name: {name}, actors: {{ api: {{ component: api.wasm }} }} }}"
        ));

        file.beside("api.wasm", self.component());
        weft.cli(&["deploy", &file.arg()]).await;
    }

    /// Calls the app, which must find only its own state.
    async fn probe(self, weft: &Weft, then: Then) {
        let rest = match then {
            Then::Return => "0, false",
            Then::Trap => "2, true",
            Then::GrowWithinReserve => "3, false",
            Then::GrowFar => "200, false",
        };
        let actor = format!("{}/api", self.app());
        let call = [
            "call",
            &actor,
            "test:tenant/api.probe",
            &format!("{}, {rest}", self.marker),
        ];

        let output = weft.try_cli(&call).await;
        if let Then::Trap = then {
            return assert_has(&String::from_utf8_lossy(&output.stderr), "unreachable");
        }
        let pages = String::from_utf8_lossy(&output.stdout);
        assert_eq!(
            pages.trim(),
            (self.pages + self.grown).to_string(),
            "{actor}, {then:?}: {output:?}"
        );
    }
}

/// A host whose user has an empty cache.
fn host(cache: &Path, args: &[&str], data: Arc<tempfile::TempDir>) -> Weft {
    Weft::up(&[], args, &[("WEFT_CACHE_DIR", cache.to_str().unwrap())], data)
}

fn machine_code(folder: &Path) -> Vec<PathBuf> {
    let engines = fs::read_dir(folder.join("aot")).unwrap().flatten();
    let files = engines
        .flat_map(|engine| fs::read_dir(engine.path()))
        .flatten()
        .flatten();
    let paths = files.map(|file| file.path());
    paths
        .filter(|path| path.extension().is_some_and(|own| own == "cwasm"))
        .collect()
}

async fn interleave(weft: &Weft, tenants: &[Tenant]) {
    for then in [
        Then::Return,
        Then::Trap,
        Then::GrowWithinReserve,
        Then::GrowFar,
        Then::Return,
    ] {
        join_all(tenants.iter().map(|tenant| tenant.probe(weft, then))).await;
    }
}

#[tokio::test]
async fn apps_with_other_memories_are_compiled_once_and_the_users_cache_gets_none_of_their_data() {
    let cache = tempfile::tempdir().unwrap();
    let weft = host(cache.path(), &[], tempfile::tempdir().unwrap().into());
    let tenants = [Tenant::new(1, 1, 0), Tenant::new(2, 90, 0), Tenant::new(3, 2, 5)];

    join_all(tenants.map(|tenant| tenant.deploy(&weft))).await;
    for tenant in tenants {
        tenant.probe(&weft, Then::Return).await;
    }
    assert_eq!(weft.metric(COMPILED).await, Some(1.0));
    assert_eq!(weft.metric(TEMPLATES).await, Some(1.0));
    assert_eq!(weft.metric(SAVED).await, Some(3.0));

    let [template] = &machine_code(cache.path())[..] else {
        panic!("the user's cache must contain only the template");
    };
    let template = fs::read(template).unwrap();
    let contains = |tenant: &Tenant| {
        template
            .windows(4)
            .any(|bytes| bytes == tenant.marker.to_le_bytes())
    };
    assert!(!tenants.iter().any(contains));
}

#[tokio::test]
async fn component_cannot_import_a_memory_module_itself() {
    let weft = Weft::up(&[], &[], &[], tempfile::tempdir().unwrap().into());
    let component =
        wat::parse_str(r#"(component (import "weft-restore-pages-memory" (core module)))"#).unwrap();
    let file = AppFile::new("");

    let output = weft
        .try_cli(&["push", file.beside("a.wasm", component).to_str().unwrap()])
        .await;
    assert_has(&String::from_utf8_lossy(&output.stderr), "reserved for the host");
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn no_instance_sees_another_app_through_traps_growth_restarts_and_a_growing_pool() {
        let cache = tempfile::tempdir().unwrap();
        let tenants = [(1, 1, 0), (2, 1, 0), (3, 40, 3), (4, 70, 0)]
            .map(|(number, pages, grown)| Tenant::new(number, pages, grown));
        let sleeper = AppFile::new(&format!(
            "{{ apiVersion: weft/v1, name: sleeper, actors: {{ web: {{ component: {} }} }}, routes: [{{ actor: web }}] }}",
            guest(FAULT).display()
        ));

        let weft = host(
            cache.path(),
            &["--verify-restore"],
            tempfile::tempdir().unwrap().into(),
        );
        weft.cli(&["deploy", &sleeper.arg()]).await;
        for tenant in tenants {
            tenant.deploy(&weft).await;
        }
        interleave(&weft, &tenants).await;

        // These requests outgrow the pool with which the host has started.
        let crowd = join_all((0..300).map(|_| weft.get("/sleep?ms=2000")));
        assert_all_ok(&tokio::join!(crowd, interleave(&weft, &tenants)).0);
        interleave(&weft, &tenants).await;
        assert_eq!(weft.metric(SAVED).await, Some(4.0));
        assert!(!weft.log().contains("differs from the memory"));

        // With few slots or few loaded components, each app gets the place that another has just left.
        let mut data = weft.stop();
        for args in [
            &["--instances", "32", "--no-instance-restore"][..],
            &["--loaded-components", "1"],
        ] {
            let weft = host(cache.path(), args, data);
            interleave(&weft, &tenants).await;

            assert_eq!(weft.metric(COMPILED).await.unwrap_or_default(), 0.0);
            assert_eq!(weft.metric(SAVED).await, Some(4.0));
            data = weft.stop();
        }
    }

    #[tokio::test]
    async fn damaged_or_missing_template_or_memory_is_made_again_also_for_an_image() {
        let cache = tempfile::tempdir().unwrap();
        let weft = host(
            cache.path(),
            &["--unload-after", "100ms"],
            tempfile::tempdir().unwrap().into(),
        );
        let tenant = Tenant::new(1, 2, 1);
        tenant.deploy(&weft).await;

        let damage: [fn(&Path); 2] = [
            |path| fs::write(path, vec![1; fs::read(path).unwrap().len()]).unwrap(),
            |path| fs::remove_file(path).unwrap(),
        ];
        for path in machine_code(weft.data.path()) {
            for damage in damage {
                eventually("nothing is loaded", async || {
                    weft.metric(TEMPLATES).await == Some(0.0)
                })
                .await;
                damage(&path);
                tenant.probe(&weft, Then::Return).await;
            }
        }
        assert_eq!(weft.metric(SAVED).await, Some(1.0));
    }
}

mod kernel {
    use super::*;
    use crate::isolation::container::in_container;

    #[tokio::test]
    async fn app_starts_on_a_full_data_folder_in_memory() {
        weft_servers::require("namespaces");
        let data = tempfile::tempdir().unwrap();
        let inner = data.path().join("aot");
        fs::create_dir(&inner).unwrap();
        let plain = crate::support::command();

        let mut command = std::process::Command::new("unshare");
        let script = r#"mount -t tmpfs -o size=32m none "$0" && exec "$@""#;
        command
            .args(["--map-root-user", "--mount", "sh", "-c", script])
            .arg(&inner);
        command.arg(plain.get_program()).arg("up");
        command.envs(plain.get_envs().filter_map(|(name, value)| Some((name, value?))));
        let weft = Weft::spawn(command, data.into());

        // A pushed component has not run yet, so nothing has touched its memory.
        let tenant = Tenant::new(1, 30, 0);
        let file = AppFile::new("");
        weft.cli(&[
            "push",
            file.beside("a.wasm", tenant.component()).to_str().unwrap(),
        ])
        .await;
        let filler = format!("/proc/{}/root{}/filler", weft.id(), inner.display());
        fs::write(filler, vec![1; 32 << 20]).unwrap_err();

        tenant.deploy(&weft).await;
        tenant.probe(&weft, Then::Return).await;
    }

    #[tokio::test]
    async fn images_are_unloaded_before_they_are_dropped_and_never_wait_for_a_compiler() {
        const BUDGET: u64 = 64 << 20;
        let mut command = in_container(8 * BUDGET);
        command.arg("up");
        let weft = Weft::spawn(command, tempfile::tempdir().unwrap().into());
        let call_in_turn = async |tenants: &[Tenant]| {
            for tenant in tenants.iter().chain(tenants) {
                tenant.probe(&weft, Then::Return).await;
                assert!(weft.metric("weft_component_images_size_bytes").await <= Some(BUDGET as f64));
            }
        };

        // Three of these fit while they are loaded, and their start-ups change one page each.
        let small = [1, 2, 3, 4, 5, 6].map(|number| Tenant::new(number, 320, 0));
        for tenant in small {
            tenant.deploy(&weft).await;
        }
        let compiled = weft.metric(COMPILED).await;
        call_in_turn(&small).await;
        assert_eq!(weft.metric(SAVED).await, Some(6.0));

        // Three of these fit, because no image holds that many changes twice.
        let large = [7, 8, 9, 10].map(|number| Tenant::new(number, 1, 320));
        for tenant in &large[..3] {
            tenant.deploy(&weft).await;
        }
        call_in_turn(&large[..3]).await;
        assert_eq!(weft.metric(SAVED).await, Some(9.0));

        large[3].deploy(&weft).await;
        call_in_turn(&large).await;
        assert!(weft.metric(SAVED).await > Some(10.0));
        assert_eq!(weft.metric(COMPILED).await, compiled);
    }
}
