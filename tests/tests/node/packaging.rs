//! The script that Debian runs as root after an installation or upgrade, on a copy that works in a temporary folder.
#![cfg(target_os = "linux")]

use larder_tests::database::TempFolder;
use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::Command;

const POSTINST: &str = include_str!("../../../packaging/debian/postinst");

/// Stand-ins for the programs that need root or would change the system.
const STUBS: &str = r#"
adduser() { :; }
statoverride() { return 1; }
chown() { for last; do :; done; echo "$last"; }
"#;

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

/// Runs the script after `prepare` has got the path of the settings and that of another file. Returns the paths that got a
/// new owner.
fn configure(prepare: impl FnOnce(&Path, &Path)) -> Vec<String> {
    let folder = TempFolder::create();
    let root = folder.0.display().to_string();
    let script = POSTINST.replace(" /var/", &format!(" {root}/var/")).replace(" /etc/", &format!(" {root}/etc/"));
    let script = folder.write("postinst", &format!("{STUBS}{}", script.replace("dpkg-statoverride", "statoverride")));
    let settings = folder.0.join("etc/larder");
    fs::create_dir_all(&settings).unwrap();
    set_mode(&settings, 0o755);
    let other = folder.0.join("other");
    fs::write(&other, "").unwrap();
    set_mode(&other, 0o600);
    prepare(&settings.join("larder.conf"), &other);
    let ended = Command::new("sh").args([script.as_str(), "configure"]).output().unwrap();
    assert!(ended.status.success(), "{ended:?}");
    assert_eq!(fs::metadata(&other).unwrap().permissions().mode() & 0o777, 0o600);
    String::from_utf8_lossy(&ended.stdout).lines().map(|path| path.replace(&root, "")).collect()
}

#[test]
#[cfg_attr(missing = "find", ignore = "needs find")]
fn an_installation_gives_the_service_its_settings_before_their_folder() {
    let changed = configure(|settings, _| fs::write(settings, "").unwrap());
    assert_eq!(changed, ["/var/lib/larder", "/var/log/larder", "/etc/larder/larder.conf", "/etc/larder"]);
}

#[test]
#[cfg_attr(missing = "find", ignore = "needs find")]
fn an_upgrade_follows_no_link() {
    let folders = ["/var/lib/larder", "/var/log/larder", "/etc/larder"];
    assert_eq!(configure(|settings, other| symlink(other, settings).unwrap()), folders);
    assert_eq!(configure(|settings, other| fs::hard_link(other, settings).unwrap()), folders);
    assert_eq!(configure(|_, _| {}), folders);
    // A user with write access to the folder could replace the file after any check.
    let in_shared_folder = |settings: &Path, _: &Path| {
        fs::write(settings, "").unwrap();
        set_mode(settings.parent().unwrap(), 0o775);
    };
    assert_eq!(configure(in_shared_folder), folders);
}
