//! Accounts: the permissions and kept sessions of a record, held apart from its hash.

use std::sync::Arc;

use ciqadamq_core::{Command, PasswordHash, Profile, Revision, UserDirectory, UserPatch};
use ciqadamq_user_store::UserStore;

use crate::support::{create, delete, open, update};

fn profile_of_ann(store: &UserStore) -> Arc<Profile> {
    store.account("ann").unwrap().unwrap().profile().unwrap().clone()
}

async fn move_ann_to(store: &UserStore, vhost: &str) {
    let ann = store.get("ann").unwrap().unwrap();
    let profile = Profile { vhost: vhost.into(), ..Profile::default() };
    store.execute(Command::amend(&ann, ann.userid.clone(), "old", profile).keeping_sessions()).await.unwrap();
}

#[tokio::test]
async fn a_profile_is_parsed_once_for_each_revision() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    store.execute(create("ann", "u")).await.unwrap();
    assert!(store.account("ann").unwrap().unwrap().is_native());

    for vhost in ["first", "second"] {
        move_ann_to(&store, vhost).await;
        assert_eq!(profile_of_ann(&store).vhost, vhost);
        assert!(Arc::ptr_eq(&profile_of_ann(&store), &profile_of_ann(&store)));
    }
    store.execute(delete("ann")).await.unwrap();
    assert!(store.account("ann").unwrap().is_none());
}

#[tokio::test]
async fn a_restart_and_a_snapshot_keep_the_account_and_the_released_form_of_its_record() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(&dir.path().join("original"));
    let login = store.execute(create("ann", "u")).await.unwrap().revision;
    move_ann_to(&store, "/").await;
    let patch = UserPatch { password: Some(PasswordHash("new".into())), ..UserPatch::default() };
    store.execute(update("ann", patch).keeping_sessions()).await.unwrap();

    let copy = open(&dir.path().join("copy"));
    copy.install_snapshot(store.revision(), store.snapshot().unwrap()).await.unwrap();
    store.close();
    let reopened = open(&dir.path().join("original"));

    for store in [store, copy, reopened] {
        let record = store.get("ann").unwrap().unwrap();
        assert_eq!(record.password.0, r#"new kept=1 {"vhost":"/","resources":null,"topics":[]}"#);
        let account = store.account("ann").unwrap().unwrap();
        assert_eq!(account.profile().unwrap().vhost, "/");
        assert!(account.keeps_session(login) && !account.admits(login) && !account.keeps_session(Revision(0)));
    }
}
