use expect_test::expect;

use super::*;

#[test]
fn entries_take_comments_quotes_and_escapes() {
    let module = LoginModule::parse(
        r#"a.B /* x; */ REQUIRED // y="z"
           word=a-b_c.1 single='"' "user_a@b" = "\\\"\t\101\q//${x};";"#,
    );
    let options: Vec<_> = module.unwrap().options.into_iter().collect();
    expect![[r#"[("single", "\""), ("user_a@b", "\\\"\tAq//${x};"), ("word", "a-b_c.1")]"#]]
        .assert_eq(&format!("{options:?}"));
}

#[test]
fn errors_name_the_line_and_quote_nothing() {
    let errors = [
        "S {\n a.B required\n p=\"secret\"\n};",
        "S {\r\n a.B required\r\n p=\"secret;\r\n};",
        "S {\r a.B required\r p=\"a\"secret\";\r};",
        "S {\n a.B required p=@secret;\n};",
        "S {\n a.B p=secret;\n};",
        "S { a.B required p=\"${secret}\"; };",
        "S { a.B required; };\nS { a.B required; };",
        "S { a.B required;",
        "\n# secret",
        "S { /* secret",
    ]
    .map(|text| JaasFile::parse(text, &|_| None).unwrap_err().to_string() + "\n");
    expect![[r#"
        line 3: expected ';' or another option; a value with special characters must be in straight double quotes
        line 3: a quoted value is not closed on its line
        line 3: expected '=' after the name of an option; is a ';' or a quote missing before it?
        line 2: expected a value in straight double quotes after '='
        line 2: expected required, requisite, sufficient or optional after the class
        line 1: a value refers to a ${property} that no -D option defines
        line 2: an earlier section has the same name
        line 1: expected the class of a login module, or '}'
        line 2: '#' is not allowed outside quotes; a comment begins with //
        line 1: a comment is not closed
    "#]]
    .assert_eq(&errors.concat());
    assert!(LoginModule::parse("a.B required; c.D required;").is_err());
}

#[test]
fn a_file_reads_the_same_however_it_was_saved() {
    let text = "KafkaServer {\n  a.B required  \n  p=\"\u{17e}${pin}\";\n};\n";
    let utf16 = |unit: fn(u16) -> [u8; 2]| format!("\u{feff}{text}").encode_utf16().flat_map(unit).collect::<Vec<_>>();
    let path = tempfile::NamedTempFile::new().unwrap().into_temp_path();
    let read = |bytes: &[u8]| {
        vltava_host::fs::write(&path, bytes).unwrap();
        JaasFile::from_java_options(&format!("-Xmx1G -Djava.security.auth.login.config={} -Dpin=7", path.display()))
    };
    let clean = read(text.as_bytes()).unwrap();
    assert_eq!(clean.sections()["KafkaServer"][0].options["p"], "\u{17e}7");
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    for bytes in [windows.into_bytes(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
        assert_eq!(read(&bytes).unwrap(), clean);
    }
    assert_eq!(read(&[b"/* caf\xe9 */", text.as_bytes()].concat()).unwrap(), clean);
    assert!(read(b"S\0 \0{\0").unwrap_err().problem.contains("save it as UTF-8"));
    assert_eq!(JaasFile::from_java_options("-Xmx1G").unwrap(), JaasFile::default());
}

#[tokio::test]
async fn the_setting_wins_over_the_listeners_section_which_wins_over_the_general_one() {
    let entry = |user| format!("{PLAIN_MODULE} required username={user} password=p user_{user}=p;");
    let text = format!("KafkaServer {{ {} }}; client.KafkaServer {{ {} }};", entry("general"), entry("own"));
    let file = JaasFile::parse(&text, &|_| None).unwrap();
    let lines = format!(
        "sasl.enabled.mechanisms=PLAIN
         sasl.mechanism.inter.broker.protocol=PLAIN
         listener.name.inline.plain.sasl.jaas.config={}",
        entry("inline")
    );
    for (listener, expected) in [("OTHER", "general"), ("CLIENT", "own"), ("INLINE", "inline")] {
        let server = ServerConfig::new(&lookup(&lines), listener, &file).unwrap();
        let node = ClientConfig::for_listener(&lookup(&lines), listener, "sasl.mechanism.inter.broker.protocol", &file);
        assert_eq!(log_in(&node.unwrap(), &server, ScramUsers::NONE).await, Ok(format!("User:{expected}")));
        for user in ["general", "own", "inline"] {
            let client = ClientConfig::with_password(Mechanism::Plain, user, "p").unwrap();
            assert_eq!(log_in(&client, &server, ScramUsers::NONE).await.is_ok(), user == expected);
        }
    }
}
