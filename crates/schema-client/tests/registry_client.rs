//! The client against scripted servers on loopback.

#![allow(clippy::unwrap_used, reason = "helpers of tests")]

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use vltava_host::{net, task};
use vltava_schema_client::schema::wire::SchemaId;
use vltava_schema_client::{Client, Config, Error, Version};

type Requests = Arc<Mutex<Vec<String>>>;

/// Answers requests without a body by their path. Returns the URL, and the heads of the requests.
async fn serve(respond: fn(&str) -> (u16, String)) -> (String, Requests) {
    serve_limited(respond, usize::MAX, usize::MAX).await
}

/// Accepts so many connections. After so many responses on one, it reads a further request and closes it.
async fn serve_limited(respond: fn(&str) -> (u16, String), connections: usize, responses: usize) -> (String, Requests) {
    let listener = net::bind("127.0.0.1", 0).await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let requests = Requests::default();
    let seen = Arc::clone(&requests);
    task::spawn(async move {
        for _ in 0..connections {
            let mut stream = BufReader::new(listener.accept().await.unwrap().0);
            let seen = Arc::clone(&seen);
            task::spawn(async move {
                for _ in 0..responses {
                    let Some(head) = read_head(&mut stream).await else { return };
                    let (status, body) = respond(head.split(' ').nth(1).unwrap());
                    seen.lock().push(head);
                    let response = format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n{body}", body.len());
                    stream.write_all(response.as_bytes()).await.unwrap();
                }
                read_head(&mut stream).await;
            });
        }
    });
    (url, requests)
}

async fn read_head(stream: &mut BufReader<net::TcpStream>) -> Option<String> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(stream.read_u8().await.ok()?.into());
    }
    Some(head)
}

fn client(settings: &str) -> Result<Client, Error> {
    let settings = format!("schema.registry.url={settings}");
    let lookup =
        |name: &str| settings.split(' ').find_map(|pair| Some(pair.strip_prefix(name)?.strip_prefix('=')?.to_owned()));
    Client::new(Config::from_settings(&lookup)?)
}

fn long(_: &str) -> (u16, String) {
    (200, r#"{"subject":"s","version":3,"id":1,"schema":"\"long\""}"#.to_owned())
}

/// Another text of 1 MB for each id.
fn large(path: &str) -> (u16, String) {
    let id: usize = path.split(['/', '?']).nth(3).unwrap().parse().unwrap();
    (200, format!(r#"{{"schema":"\"long\"{}"}}"#, " ".repeat(1_000_000 + id)))
}

#[tokio::test]
async fn schemas_come_once_from_the_server_that_answers() {
    let (bad, refused) = serve(|_| (503, String::new())).await;
    let (good, served) = serve(long).await;
    let client = client(&format!("{bad},{good}/")).unwrap();
    for id in [1, 1, 2] {
        assert_eq!(client.decode(&[0, 0, 0, 0, id, 14], None).await.unwrap().unwrap().json.to_string(), "7");
    }
    assert_eq!((refused.lock().len(), served.lock().len()), (1, 2));
    assert_eq!(client.decode(b"plain text", None).await.unwrap(), None);
}

#[tokio::test]
async fn an_id_is_read_and_cached_for_each_subject() {
    let respond = |path: &str| match path {
        "/schemas/ids/1?subject=%3A.eu%3At-value" => (200, r#"{"schema":"\"boolean\""}"#.to_owned()),
        "/schemas/ids/1?subject=absent-value" => (404, r#"{"error_code":40403,"message":""}"#.to_owned()),
        _ => long(path),
    };
    let (url, requests) = serve(respond).await;
    let client = client(&url).unwrap();
    assert!(client.for_subject("absent-value").schema(SchemaId::Id(1)).await.is_err());
    for _ in 0..2 {
        for (client, expected) in [(client.for_subject(":.eu:t-value"), "false"), (client.clone(), "0")] {
            assert_eq!(client.decode(&[0, 0, 0, 0, 1, 0], None).await.unwrap().unwrap().json.to_string(), expected);
        }
    }
    assert_eq!(requests.lock().len(), 3);
}

#[tokio::test]
async fn the_check_of_readers_passes_no_error_but_a_denied_or_unknown_id() {
    let respond = |path: &str| match path.split_once("?subject=").map_or("", |(_, subject)| subject) {
        "other" => (200, r#"{"schema":"\"boolean\""}"#.to_owned()),
        "spaced" => (200, r#"{"schema":" \"long\""}"#.to_owned()),
        "invalid" => (200, r#"{"schema":"{"}"#.to_owned()),
        code if code.starts_with('4') => {
            (code[..3].parse().unwrap(), format!(r#"{{"error_code":{code},"message":""}}"#))
        }
        _ => long(path),
    };
    let client = client(&serve(respond).await.0).unwrap();
    let passing = ["same", "spaced", "40401", "40403"];
    for readers in passing.into_iter().chain(["other", "invalid", "40101", "40301", "42205"]) {
        let checked = client.check_readers(1, "s", readers).await;
        let chosen = client.for_subject(readers).serializer("s", Version::Latest).await;
        assert_eq!([checked.is_ok(), chosen.is_ok()], [passing.contains(&readers); 2], "{readers}");
    }
    assert!(client.check_readers(1, "40301", "40301").await.is_ok());
    assert!(client.check_readers(1, "40403", "other").await.is_err());
}

#[tokio::test]
async fn the_cache_is_bounded() {
    let client = client(&serve(large).await.0).unwrap();
    for id in 1..=9 {
        client.schema(SchemaId::Id(id)).await.unwrap();
    }
    let cached: Vec<_> = (1..=9).filter(|id| client.cached(SchemaId::Id(*id)).is_some()).collect();
    assert_eq!((cached.len(), cached.last()), (8, Some(&9)));
}

#[tokio::test]
async fn subjects_share_a_parsed_schema_and_its_room_in_the_cache() {
    let client = client(&serve(large).await.0).unwrap();
    let readers: Vec<_> = (0..10).map(|topic| client.for_subject(&format!("t{topic}-value"))).collect();
    for reader in &readers {
        reader.schema(SchemaId::Id(1)).await.unwrap();
    }
    let cached: Vec<_> = readers.iter().map(|reader| reader.cached(SchemaId::Id(1)).unwrap().unwrap()).collect();
    assert!(cached.iter().all(|schema| Arc::ptr_eq(schema, &cached[0])));
}

#[tokio::test]
async fn thousands_of_schemas_come_once_over_one_connection() {
    let (url, requests) = serve_limited(long, 1, usize::MAX).await;
    let client = client(&url).unwrap();
    for id in (1..=3000).chain(1..=3000) {
        client.schema(SchemaId::Id(id)).await.unwrap();
    }
    assert_eq!(requests.lock().len(), 3000);
}

#[tokio::test]
async fn a_connection_that_the_server_closes_is_replaced() {
    let (url, requests) = serve_limited(long, 3, 2).await;
    let client = client(&url).unwrap();
    for id in 1..=6 {
        client.schema(SchemaId::Id(id)).await.unwrap();
    }
    assert_eq!(requests.lock().len(), 6);
}

#[tokio::test]
async fn only_the_registrys_own_not_found_blames_the_record() {
    let respond =
        |path: &str| (404, if path.ends_with('1') { r#"{"error_code":40403,"message":""}"# } else { "<html>" }.into());
    let client = client(&serve(respond).await.0).unwrap();
    assert!(client.schema(SchemaId::Id(1)).await.unwrap_err().is_caused_by_record());
    assert!(!client.schema(SchemaId::Id(2)).await.unwrap_err().is_caused_by_record());
}

#[tokio::test]
async fn an_endless_chain_of_references_ends() {
    let respond = |path: &str| {
        let references =
            format!(r#""references":[{{"name":"{0}","subject":"{0}","version":1}}],"id""#, "s".repeat(path.len()));
        (200, long("").1.replace(r#""id""#, &references))
    };
    let outcome = client(&serve(respond).await.0).unwrap().schema(SchemaId::Id(1)).await;
    assert!(matches!(outcome, Err(Error::TooManyReferences)), "{outcome:?}");
}

#[tokio::test]
async fn the_latest_version_is_deleted_by_its_number() {
    let (url, requests) = serve(|path| (200, if path.contains("versions/") { "3" } else { "[1,3]" }.into())).await;
    assert_eq!(client(&url).unwrap().delete("a/b c", Some(Version::Latest), false).await.unwrap(), [3]);
    assert!(requests.lock()[1].starts_with("DELETE /subjects/a%2Fb%20c/versions/3?"));
}

#[tokio::test]
async fn every_source_of_credentials_reaches_the_request() {
    let (url, requests) = serve(long).await;
    let (issuer, _) = serve(|_| (200, r#"{"access_token":"issued","expires_in":600}"#.to_owned())).await;
    let inherit = "basic.auth.credentials.source=SASL_INHERIT sasl.username=a sasl.password=b@ sasl.mechanism";
    let oauth = "bearer.auth.credentials.source=OAUTHBEARER bearer.auth.client.id=a bearer.auth.client.secret=b";
    for (settings, expected) in [
        (url.replace("//", "//a:b%40@"), "Basic YTpiQA=="),
        (format!("{url} basic.auth.user.info=a:b@"), "Basic YTpiQA=="),
        (format!("{url} schema.registry.basic.auth.user.info=a:b@"), "Basic YTpiQA=="),
        (format!("{url} {inherit}=PLAIN"), "Basic YTpiQA=="),
        (format!("{url} {inherit}=SCRAM-SHA-256"), "Basic YTpiQA=="),
        (format!("{url} bearer.auth.token=t"), "Bearer t"),
        (format!("{url} {oauth} bearer.auth.issuer.endpoint.url={issuer}"), "Bearer issued"),
    ] {
        client(&settings).unwrap().schema(SchemaId::Id(1)).await.unwrap();
        assert!(requests.lock().pop().unwrap().contains(&format!("authorization: {expected}\r\n")), "{settings}");
    }
}

#[test]
fn unusable_settings_are_refused_without_their_secrets() {
    for settings in
        ["", "localhost:8081", "ftp://a:secret@h", "http://a:secret@h:99999", "http://h basic.auth.user.info=secret"]
    {
        assert!(!client(settings).unwrap_err().to_string().contains("secret"));
    }
}
