use std::assert_matches;

use holdline_model::user_import::*;
use holdline_model::{Ha1, Rejection, State as _, UserRecord};

use super::*;

impl Cluster {
    fn import(&mut self, step: UserImportCommand) -> Reply {
        self.run(&Command::UserImport(Box::new(step)))
    }

    /// Returns the steps of an import of three users, one in each chunk.
    fn import_steps() -> Vec<UserImportCommand> {
        let (change, at) = (7, Millis(0));
        let stage = |index| {
            let aor = format!("u{index}@example.com").parse().unwrap();
            let ha1 = Ha1 { md5: [1; 16], sha256: [2; 32] };
            let record = UserRecord {
                aor,
                tenant: "default".into(),
                ha1,
                login_ha1: vec![],
                max_bindings: None,
                changed_at: at,
            };
            let chunk =
                UserChunk(vec![ImportedUser { record, replace: false, is_md5_only: index == 1 }]);
            UserImportCommand::Stage { change, index, chunks: 3, chunk, at }
        };
        (0..3)
            .map(stage)
            .chain((0..3).map(|index| UserImportCommand::Move { change, index, at }))
            .collect()
    }
}

#[test]
fn an_import_that_is_interrupted_at_any_step_ends_with_all_users_or_none() {
    let steps = Cluster::import_steps();
    for done in 0..=steps.len() {
        let mut cluster = Cluster::new();
        let before = cluster.state.clone();
        for step in steps.iter().take(done).flat_map(|step| [step, step]) {
            assert_matches!(cluster.import(step.clone()), Reply::At(_));
        }
        cluster.import(UserImportCommand::Discard { change: 7 });
        let rest: Vec<_> =
            steps.iter().skip(done.max(3)).map(|step| cluster.import(step.clone())).collect();
        cluster.import(UserImportCommand::Discard { change: 7 });
        if done <= 3 {
            assert!(rest.iter().all(|reply| *reply == Reply::Rejected(Rejection::UsersNotStaged)));
            assert_eq!(cluster.state, before, "after {done} steps");
            continue;
        }
        assert_eq!(cluster.state.registrar_totals().unwrap().users, 3, "after {done} steps");
        assert!(cluster.state.scan_keyed::<UserChunk>(&[], 9).unwrap().is_empty());
        assert!(cluster.state.scan_keyed::<UserImport>(&[], 9).unwrap().is_empty());
        assert_eq!(cluster.state.keyed(b"example.com").unwrap(), Some(Md5Domain));
    }
}

#[test]
fn nothing_is_moved_before_everything_is_staged() {
    let steps = Cluster::import_steps();
    let mut cluster = Cluster::new();
    assert_eq!(cluster.import(steps[1].clone()), Reply::Rejected(Rejection::UsersNotStaged));
    cluster.import(steps[0].clone());
    assert_eq!(cluster.import(steps[3].clone()), Reply::Rejected(Rejection::UsersNotStaged));
}
