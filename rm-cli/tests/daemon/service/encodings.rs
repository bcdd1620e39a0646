//! Tests of the encodings and line endings of settings, access rules and lock types.

use std::fs;

use rm_test_support::cli::RMD;
use rm_test_support::process::{code, finish, program, stderr, stdout};

/// The name and text of each file. The rule causes a warning, which shows its line and its name.
const FILES: [(&str, &str); 3] = [
    (
        "rmd.toml",
        "listen = 'unix:rmd.sock'\n# Files\nrules = 'rules.toml'\nlock-types = 'types.toml'\n",
    ),
    (
        "rules.toml",
        "[[allow]]\nwho = ['*']\nwhat = ['write']\ntypes = ['journal']\nnames = ['büro/*']\n",
    ),
    ("types.toml", TYPES),
];
const TYPES: &str = "[[lock-type]]
name = 'journal'
id = 5001
modes = [
    { name = 'Read', access = 'read', conflicts = ['Append'] },
    { name = 'Append', access = 'write', conflicts = ['Read'] },
]
";

/// Returns the exit code, output and errors of a check, with the file `name` saved by `encode`.
fn check(name: &str, encode: fn(&str) -> Vec<u8>) -> (Option<i32>, String, String) {
    let dir = tempfile::tempdir().expect("a directory");
    for (file, text) in FILES {
        let bytes = if file == name {
            encode(text)
        } else {
            text.into()
        };
        fs::write(dir.path().join(file), bytes).expect("written");
    }
    let mut command = program(&RMD);
    command.env_clear().env("HOME", dir.path());
    command.current_dir(dir.path());
    command.args(["--config", "rmd.toml", "--check-config"]);

    let output = finish(command);
    let dir = dir.path().to_str().expect("a UTF-8 path");
    let [out, errors] = [stdout(&output), stderr(&output)].map(|text| text.replace(dir, "."));
    (code(&output), out, errors)
}

#[test]
fn byte_order_mark_and_crlf_do_not_change_the_result() {
    let clean = check("rmd.toml", |text| text.into());
    assert_eq!(clean.0, Some(0), "{}", clean.2);
    assert!(clean.2.contains("rules.toml:5: "), "{}", clean.2);

    let encodings: [fn(&str) -> Vec<u8>; 3] = [
        |text| format!("\u{feff}{text}").into(),
        |text| text.replace('\n', "\r\n").into(),
        |text| format!("\u{feff}{text}").replace('\n', "\r\n").into(),
    ];
    for (name, _) in FILES {
        for encode in encodings {
            assert_eq!(check(name, encode), clean, "{name}");
        }
    }
}

#[test]
fn file_that_is_not_utf_8_is_refused_with_its_name_and_the_cause() {
    for (name, _) in FILES {
        let (code, _, errors) = check(name, |text| [text.as_bytes(), b"# b\xfcro\n"].concat());
        assert_eq!(code, Some(78), "{errors}");
        let cause = format!("{name}: stream did not contain valid UTF-8");
        assert!(errors.contains(&cause), "{errors}");
    }
}
