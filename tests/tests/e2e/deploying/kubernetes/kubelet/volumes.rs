//! The directories of a pod's volumes.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::{Shared, items, name, string};

/// Creates or updates the volumes, and returns their directories by name.
pub(super) fn prepare(kubelet: &Shared, pod: &Value) -> BTreeMap<String, PathBuf> {
    let group = pod["spec"]["securityContext"]["fsGroup"].as_u64().unwrap() as u32;
    let prepare = |volume: &Value| {
        let dir = match volume["persistentVolumeClaim"]["claimName"].as_str() {
            Some(claim) => {
                let claim = kubelet.get(&format!("persistentvolumeclaims/{claim}"));
                kubelet.path("volumes").join(string(&claim["spec"]["volumeName"]))
            }
            None => kubelet.path("pods").join(name(pod)).join("volumes").join(string(&volume["name"])),
        };
        fs::create_dir_all(&dir).unwrap();
        chown(&dir, None, Some(group)).unwrap();
        fs::set_permissions(&dir, Permissions::from_mode(0o2775)).unwrap();
        let mode = volume["secret"]["defaultMode"].as_u64().unwrap_or(0o644) as u32;
        for (file, content) in files(kubelet, pod, volume) {
            replace(&dir.join(file), &content, mode, group);
        }
        (string(&volume["name"]).to_owned(), dir)
    };
    items(&pod["spec"]["volumes"]).iter().map(prepare).collect()
}

/// Replaces a file in one step.
pub(super) fn replace(path: &Path, content: &[u8], mode: u32, group: u32) {
    let new = path.with_file_name(".new");
    fs::write(&new, content).unwrap();
    chown(&new, None, Some(group)).unwrap();
    fs::set_permissions(&new, Permissions::from_mode(mode)).unwrap();
    fs::rename(new, path).unwrap();
}

fn files(kubelet: &Shared, pod: &Value, volume: &Value) -> Vec<(String, Vec<u8>)> {
    let data = |path: String| kubelet.get(&path)["data"].as_object().unwrap().clone().into_iter();
    if let Some(map) = volume["configMap"]["name"].as_str() {
        data(format!("configmaps/{map}")).map(|(key, text)| (key, string(&text).into())).collect()
    } else if let Some(secret) = volume["secret"]["secretName"].as_str() {
        let chosen = items(&volume["secret"]["items"]);
        let is_chosen = |key: &str| chosen.is_empty() || chosen.iter().any(|item| item["key"] == key);
        let entries = data(format!("secrets/{secret}")).filter(|(key, _)| is_chosen(key));
        entries.map(|(key, text)| (key, STANDARD.decode(string(&text)).unwrap())).collect()
    } else if let Some(fields) = volume["downwardAPI"]["items"].as_array() {
        let annotation = |field: &Value| {
            let key = string(&field["fieldRef"]["fieldPath"]).split('\'').nth(1).unwrap();
            (string(&field["path"]).to_owned(), string(&pod["metadata"]["annotations"][key]).into())
        };
        fields.iter().map(annotation).collect()
    } else if volume["projected"].is_object() {
        // The API server adds this volume for the service account.
        let account = string(&pod["spec"]["serviceAccountName"]);
        let granted = kubelet.call("POST", &format!("serviceaccounts/{account}/token"), &json!({"spec": {}}));
        vec![
            ("token".into(), string(&granted["status"]["token"]).into()),
            ("ca.crt".into(), fs::read(&kubelet.ca_file).unwrap()),
            ("namespace".into(), string(&pod["metadata"]["namespace"]).into()),
        ]
    } else {
        Vec::new()
    }
}
