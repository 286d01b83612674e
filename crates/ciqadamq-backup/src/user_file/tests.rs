use serde_json::json;

use super::*;

const PLAIN: &str = "username,userid,password,admin\nann,1,\"pä,s;s\",true\nbob,2,=x,\n";

fn read(bytes: &[u8], ignored_columns: &[String]) -> Result<Vec<(String, Row)>, Vec<String>> {
    let options = Options { ignored_columns: ignored_columns.to_vec(), ..Options::default() };
    parse(bytes, &options).map(|file| file.rows).map_err(texts)
}

/// Each error with its fields, so that a check for passwords covers both.
fn texts(errors: Vec<FileError>) -> Vec<String> {
    errors.iter().map(|error| format!("{error} {error:?}")).collect()
}

fn rows(bytes: impl AsRef<[u8]>) -> Vec<Row> {
    read(bytes.as_ref(), &["e-mail".into()]).unwrap().into_iter().map(|(_, row)| row).collect()
}

#[test]
fn every_form_gives_the_same_users() {
    let expected = rows(PLAIN);
    assert!(expected[0].credential == Some(Credential::Password("pä,s;s".into())));
    assert_eq!((expected[0].admin, expected[1].admin), (Some(true), None));
    let ann = json!({"username": "ann", "userId": 1, "password": "pä,s;s", "admin": true});
    let bob = json!({"username": "bob", "userid": "2", "password": "=x", "admin": null});
    for text in [
        "\u{feff}sep=;\r\nUsers, May;;;\r\n\r\nUser Name;User ID;PASSWORD;Admin;\r\n ann ;1;\"pä,s;s\";TRUE;\r\n;;;\r\nbob;2;=x;".into(),
        "Email\tadmin\tusername\tuser_id\tpassword\ra@b\tyes\tann\t1\tpä,s;s\r\t\tbob\t2\t=x\r".into(),
        format!("{PLAIN}username,userid,password,admin\n"),
        "username, userid, password, admin\nann, 1, \"pä,s;s\", true\nbob, 2, =x,\n".into(),
        "username,userid,password,admin\n\"ann\", \"1\", \"pä,s;s\", \"true\"\nbob, 2, =x, \n".into(),
        "username,Surname,userid,password,admin,Last active\nann,A,1,\"pä,s;s\",true,May\nbob,B,2,=x,,\n".into(),
        format!("// users\n# of May\n/* [two]\n*/ [{ann},{bob}]"),
        format!("{ann}\n\n{bob}\n"),
        format!("[{ann},{bob}]"),
        format!("{:#}", json!({"users": [ann, bob]})),
    ] {
        assert!(rows(&text) == expected, "{text}");
    }
    assert!(rows(format!("\u{feff}{PLAIN}").encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()) == expected);
}

#[test]
fn an_error_names_the_row_and_the_cause_but_no_password() {
    for (row, expected) in [
        (&b"ann,3,hunter2,"[..], "row 6: has the same `username` as row 2"),
        (b"c d,3,hunter2,", "row 6: `username`"),
        (b"cy,3,x,hunter2", "row 6: `admin` must be"),
        (b"cy,3,hunter2", "row 6: ends before the column `admin`"),
        (b"cy,3,x,,hunter2", "row 6: cell 5 has no heading"),
        (b"cy,3,hunter2 ,", "row 6: `password` has a line break or surrounding spaces"),
        (b"cy,3, hunter2,", "row 6: `password` has a line break or surrounding spaces"),
        (b"cy, 3, \" hunter2\",", "row 6: `password` has a line break or surrounding spaces"),
        (b"cy,3,$argon2id$hunter2,", "row 6: `password` holds a hash"),
        (b"1.23E+14,3,hunter2,", "row 6: a spreadsheet has replaced `username`"),
        (b"cy,3,hunter2\xe4,", "line 6: the text is not UTF-8"),
    ] {
        let problems = read(&[PLAIN.as_bytes(), b"\r\n\r\n", row].concat(), &[]).err().unwrap().join("\n");
        assert!(problems.starts_with(expected) && !problems.contains("hunter2"), "{problems}");
    }
}

#[test]
fn a_further_column_is_noted_unless_it_may_decide_a_login() {
    let files = |name: &str| {
        [format!("username,userid,{name}\nann,1,0\n"), json!({"username": "ann", "userid": 1, name: 0}).to_string()]
    };
    let harmless = "E-Mail,surname,domain,id,name,email,created_at,updated_at,updatedAt,email_verified_at,remember_token,\
        last_login,last_active_at,lock_version,sign_in_count,banner,bank,statement,interactive,notes";
    for name in harmless.split(',') {
        for text in files(name) {
            assert_eq!(parse(text.as_bytes(), &Options::default()).unwrap().unused_columns, [name]);
        }
    }
    let doubtful = "disabeld,is_disabled,Enabled,Account status,is_admin,passwrod,slat,deleted_at,locked_at,banned_until,\
        account_non_locked,accountNonExpired,ACCOUNTNONLOCKED,state,aasm_state,is_approved,expires_at,DeletedAt,deletedat,\
        LockoutEnd,valid_until,confirmed_at,isactive,last_locked_at";
    for name in doubtful.split(',') {
        for text in files(name) {
            let problems = read(text.as_bytes(), &[]).err().unwrap();
            assert!(problems[0].contains(&format!("unknown column `{name}`")), "{problems:?}");
            assert!(read(text.as_bytes(), &[name.into()]).is_ok());
        }
    }
}

#[test]
fn a_caller_can_tell_which_option_a_file_needs() {
    let errors = |text: &str| parse(text.as_bytes(), &Options::default()).err().unwrap();
    let unknown = errors("username,userid,Active\n");
    assert!(matches!(&unknown[..], [FileError::UnknownColumn { row: 1, heading, .. }] if heading == "Active"));
    let hashed = errors("user_id,password_hash\nann,00ff\n");
    assert!(matches!(&hashed[..], [FileError::Row { source: RowError::Emqx(EmqxError::NeedsScheme), .. }]));
    let plain = errors("ann:secret\n");
    assert!(matches!(&plain[..], [FileError::Row { source: RowError::Mosquitto(MosquittoError::NoHash), .. }]));
}

#[test]
fn exported_cells_are_no_formulas_and_are_read_back_unchanged() {
    let users = ["=1+1", "+1", "-1", "@a", "'=a", "'", "007", "1E+5", "123456789012345678"]
        .map(|name| json!({"username": name, "userid": "-u", "superuser": false, "admin": true, "disabled": false}));
    let text = format!("{}\n{}\n", csv_head(false), csv_rows(&users, false));
    assert!(text.lines().skip(1).all(|line| line.starts_with("\"'") && line.contains("\"'-u\"")), "{text}");
    assert!(rows(text) == rows(json!(users).to_string()));
}

#[test]
fn a_misplaced_or_missing_header_is_an_error() {
    for (text, expected) in [
        ("Users\nann,1,pw\nusername,userid,password\nzoe,2,pw\n", "row 2: looks like a user above the header in row 3"),
        ("ann;TRUE\nusername;disabled\n", "row 1: looks like a user"),
        ("users = []", "JSON must start with"),
        ("// users\n[,]", "at line 2 column 2"),
        ("\u{feff}\r\n", "the file is empty"),
    ] {
        let problems = read(text.as_bytes(), &[]).err().unwrap();
        assert!(problems[0].contains(expected), "{problems:?}");
    }
    assert!(rows(format!("Exported,2024-05-01,,\n{PLAIN}")) == rows(PLAIN));
}

fn read_plain(text: &str) -> Result<Vec<(String, Option<Credential>)>, String> {
    let options = Options { scheme: Some(Scheme::Plain), ..Options::default() };
    let file = parse(text.as_bytes(), &options).map_err(|errors| texts(errors).join("\n"))?;
    Ok(file.rows.into_iter().map(|(_, row)| (row.username.as_str().into(), row.credential)).collect())
}

#[test]
fn a_hash_never_becomes_a_plain_password() {
    for (hash, cause) in [
        ("PBKDF2$sha512$100000$c2FsdHNhbHRzYWx0$aGFzaGhhc2hoYXNoaGFzaA==", "mosquitto-go-auth"),
        ("$apr1$saltsalt$aGFzaGhhc2hoYXNoaGFzaA", "crypt"),
        ("pbkdf2_sha256$600000$salt$aGFzaGhhc2hoYXNoaGFzaA==", "web framework"),
        ("{SSHA}aGFzaGhhc2hoYXNoaGFzaA==", "LDAP"),
    ] {
        for text in [format!("ann:{hash}"), format!("user_id,password\nann,{hash}"), format!(r#""ann": "{hash}""#)] {
            let problem = read_plain(&text).err().unwrap();
            assert!(problem.contains(cause) && !problem.contains("aGFzaA"), "{problem}");
        }
        assert!(read(format!("username,password\nann,{hash}").as_bytes(), &[]).is_err());
    }
    let bcrypt = read_plain(&format!("ann:$2b$10${}", "a".repeat(53))).unwrap();
    assert!(matches!(bcrypt[0].1, Some(Credential::Hash(_))));
    assert!(read_plain("ann:$my$dollar$words").is_ok());
}

#[test]
fn the_quotes_of_nanomq_are_no_part_of_a_name_or_password() {
    let user = |name: &str, password: &str| (name.to_owned(), Some(Credential::Password(password.into())));
    let users = read_plain("# users\n\"ann\": \"a:b\"\n\"bob\":\"say \\\"x\\\"\",\n").unwrap();
    assert!(users == [user("ann", "a:b"), user("bob", "say \"x\"")]);
    for line in ["ann: \"hunter2\"", "'ann': 'hunter2'", "\"ann\": hunter2", "\"ann\": \"hunter2\" # note"] {
        let problem = read_plain(line).err().unwrap();
        assert!(problem.contains("quote") && !problem.contains("hunter2"), "{problem}");
    }
}

#[test]
fn the_namespace_column_of_emqx_6_must_be_empty() {
    let file = |namespace: &str| format!("user_id,password,is_superuser,namespace\nann,secret,false,{namespace}\n");
    assert_eq!(read_plain(&file("")).unwrap()[0].0, "ann");
    assert!(read_plain(&file("tenant")).err().unwrap().contains("--ignore-column namespace"));
}
