use super::*;

#[test]
fn a_watermark_can_be_entered_manually() {
    let import = parse_manual("block:NetXdQprcVkpaWU=12/3").unwrap();
    assert_eq!(import.chain, ChainId::MAINNET);
    assert_eq!(import.kind, Some(Kind::Block));
    assert_eq!(
        (import.level.get(), import.round.map(Round::get)),
        (12, Some(3))
    );

    let import = parse_manual("NetXdQprcVkpaWU=12").unwrap();
    assert_eq!((import.kind, import.round), (None, None));

    for wrong in [
        "NetXdQprcVkpaWU",
        "NetXdQprcVkpaWU=",
        "NetXdQprcVkpaWU=2147483648",
        "x=1",
        "/var/lib/signatory",
    ] {
        assert!(wrong.parse::<WatermarkSource>().is_err(), "{wrong}");
    }
}

#[test]
fn a_signer_path_can_contain_an_equals_sign() {
    let files = WatermarkSource::Files(SignerFormat::Octez, "/home/a=b/.octez-signer".into());
    let parsed = "octez:/home/a=b/.octez-signer".parse::<WatermarkSource>();
    assert_eq!(parsed, Ok(files));
}

/// The configuration of tacoinfra/remote-signer has no watermarks. They are in the exported table.
#[test]
fn keys_json_needs_the_exported_table() {
    let directory = tempfile::tempdir().unwrap();
    let key = "tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx";
    let write = |name: &str, text: &str| {
        let path = directory.path().join(name);
        raft_store::disk::create_dir(path.parent().unwrap()).unwrap();
        raft_store::disk::write_atomically(&path, &[text.as_bytes()]).unwrap();
        path
    };
    let config = format!(r#"{{"chain_ratchet": "dynamodb", "keys": {{"{key}": {{}}}}}}"#);
    let row = |kind: &str| {
        format!(r#"{{"sig_type": "{kind}_NetXdQprcVkpaWU_{key}", "lastblock": 7, "lastround": 0}}"#)
    };
    let votes = format!("[{}, {}]", row("Preendorsement"), row("Endorsement"));
    let source = |signer: &str, path: PathBuf| -> WatermarkSource {
        format!("{signer}:{}", path.display()).parse().unwrap()
    };

    let config = source("tacoinfra", write("keys.json", &config));
    let votes = source("dynamodb", write("export/data/1.json", &votes));
    let block = source(
        "dynamodb",
        write("export/data/2.json", &format!("[{}]", row("Baking"))),
    );
    let export_dir = source("dynamodb", directory.path().join("export"));
    let read = |sources: &[WatermarkSource]| {
        gather(
            sources,
            &[key.parse().unwrap()],
            None,
            SystemTime::UNIX_EPOCH,
        )
    };

    let error = read(std::slice::from_ref(&config)).unwrap_err();
    assert!(error.contains("aws dynamodb scan"), "{error}");

    // The other file of the export may have a higher level.
    let error = read(std::slice::from_ref(&votes)).unwrap_err();
    assert!(error.contains("has no block watermark"), "{error}");
    let manual = "block:NetXdQprcVkpaWU=7".parse().unwrap();
    read(&[votes.clone(), manual]).unwrap();

    let both = read(&[config, votes, block]).unwrap();
    assert!(both.imports.iter().all(|import| import.level.get() == 7));
    assert_eq!(read(&[export_dir]).unwrap().imports, both.imports);

    // An export is always new, so its age does not show whether the signer had stopped. Quorate
    // prints a reminder.
    assert!(
        both.lines
            .iter()
            .any(|line| line.contains("since this was exported"))
    );
}

#[test]
fn one_export_does_not_hide_a_second_table() {
    let directory = tempfile::tempdir().unwrap();
    let key = "tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx";
    let source = |name: &str, text: String| {
        let path = directory.path().join(name);
        raft_store::disk::write_atomically(&path, &[text.as_bytes()]).unwrap();
        WatermarkSource::Files(SignerFormat::DynamoDb, path)
    };
    let config = |table: &str| {
        format!(r#"{{"chain_ratchet": "dynamodb", "ddb_table": "{table}", "keys": ["{key}"]}}"#)
    };
    let rows = ["Baking", "Preendorsement", "Endorsement"].map(|kind| {
        format!(r#"{{"sig_type": "{kind}_NetXdQprcVkpaWU_{key}", "lastblock": 7, "lastround": 0}}"#)
    });
    let sources = [
        source("a.json", config("primary")),
        source("b.json", config("standby")),
        source("watermarks.json", format!("[{}]", rows.join(","))),
    ];

    let keys = [key.parse().unwrap()];
    let gathered = gather(&sources, &keys, None, SystemTime::UNIX_EPOCH).unwrap();
    let text = gathered.lines.join("\n");
    assert!(text.contains("--table-name primary"), "{text}");
    assert!(text.contains("--table-name standby"), "{text}");
    assert!(text.contains("> watermarks-primary.json"), "{text}");
    assert!(text.contains("> watermarks-standby.json"), "{text}");
}
