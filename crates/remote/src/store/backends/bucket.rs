//! A prefix of a bucket or container in any cloud, and the explanations of its errors.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use object_store::path::Path;
use object_store::{GetOptions, ObjectStore, PutOptions, PutPayload};

use super::settings::{
    BULK_DELETE, CHECKSUM, ENDPOINT, KEY_ID, Location, PROXY_URL, REGION, SECRET, SESSION_TOKEN, SSE, SSE_KMS_KEY, URL,
};
use super::transport::Failure;
use crate::store::{Listing, Response, Store, StoreError};

/// Ends a listing whose pages never end. Other calls have a bounded size, and fail only when they stall.
const LIST_TIMEOUT: Duration = Duration::from_mins(30);

/// The unit in which the transport sees an upload's progress.
const FRAME_BYTES: usize = 256 << 10;

/// The codes of S3, Google Cloud Storage and Azure.
const MISSING_OBJECT: [&str; 2] = ["NoSuchKey", "BlobNotFound"];

pub struct Bucket {
    client: Box<dyn ObjectStore>,
    name: String,
    prefix: Path,
    /// For messages.
    server: String,
    is_s3: bool,
}

#[derive(Clone, Copy)]
enum Request<'a> {
    Put,
    Get(&'a str),
    List,
    Delete,
}

impl Bucket {
    /// `cloud` names the default server.
    pub fn new(client: Box<dyn ObjectStore>, location: Location, cloud: String) -> Self {
        let Location { name, prefix, endpoint, is_s3 } = location;
        Self { client, name, prefix, server: endpoint.unwrap_or(cloud), is_s3 }
    }

    fn path(&self, key: &str) -> Path {
        self.prefix.parts().chain(Path::from(key).parts()).collect()
    }

    fn call<'a, T>(
        &'a self,
        request: Request<'a>,
        response: impl Future<Output = object_store::Result<T>> + Send + 'a,
    ) -> Response<'a, T> {
        Box::pin(async move { response.await.map_err(|error| self.explain(request, &error)) })
    }

    fn limit<'a, T: 'a>(&'a self, listing: Response<'a, T>) -> Response<'a, T> {
        Box::pin(async move {
            let listed = tokio::time::timeout(LIST_TIMEOUT, listing).await;
            listed.map_err(|_| StoreError::Failed(format!("a request to {} timed out", self.server)))?
        })
    }

    fn explain(&self, request: Request<'_>, error: &object_store::Error) -> StoreError {
        let server = &self.server;
        let Some(failure) = Failure::behind(error) else {
            let message = format!("a request to {server} failed: {:.300}", error.to_string());
            // The response to a bulk deletion has an error for each object that stays.
            let is_refusal = matches!(request, Request::Delete);
            return if is_refusal { StoreError::Refused(message) } else { StoreError::Failed(message) };
        };
        let (status, code, region) = match (failure, request) {
            (Failure::Rejected { status, code, region }, _) => (status.as_u16(), code.as_deref(), region.as_deref()),
            (Failure::TooLarge, Request::Get(key)) => return StoreError::Corrupt(key.to_owned()),
            (Failure::Proxy(_), _) => {
                return StoreError::Failed(format!("cannot reach {server} ({failure}); check {PROXY_URL}"));
            }
            _ => {
                return StoreError::Failed(format!(
                    "cannot reach {server} ({failure}); check the server and {ENDPOINT}"
                ));
            }
        };
        let advice = self.advice(request, status, code, region);
        let message = format!("{server} refused a request ({failure}): {advice}");
        match (status, request) {
            (404, Request::Get(key)) if is_missing(error) => StoreError::NotFound(key.to_owned()),
            (416, Request::Get(key)) => StoreError::Corrupt(key.to_owned()),
            (403 | 409, Request::Delete) => StoreError::Refused(message),
            _ => StoreError::Failed(message),
        }
    }

    fn advice(&self, request: Request<'_>, status: u16, code: Option<&str>, region: Option<&str>) -> String {
        let Self { name, is_s3, .. } = self;
        match (status, code, request) {
            (_, Some("NoSuchBucket" | "ContainerNotFound"), _) => {
                format!("the bucket {name} does not exist; create it, or correct {URL}")
            }
            (_, Some("InvalidAccessKeyId"), _) => {
                format!("the access key is unknown; check {KEY_ID}, and {SESSION_TOKEN} for a temporary key")
            }
            (_, Some("SignatureDoesNotMatch"), _) => format!("the secret key is wrong; check {SECRET}"),
            (_, Some("ExpiredToken" | "InvalidToken"), _) if *is_s3 => {
                format!("the session has expired or is unknown; check {SESSION_TOKEN}")
            }
            (_, Some("AuthenticationFailed" | "AuthenticationRequired"), _) => {
                "the credentials are wrong or have expired".to_owned()
            }
            (_, Some("RequestTimeTooSkewed"), _) => "this broker's clock differs from the server's".to_owned(),
            (301, Some(_), _) | (_, Some("AuthorizationHeaderMalformed" | "IllegalLocationConstraintException"), _) => {
                format!("the bucket {name} is in {}; correct {REGION}", region.unwrap_or("another region"))
            }
            (_, Some(code), _) if code.starts_with("KMS.") => format!("check {SSE_KMS_KEY} and the key's policy"),
            (400, Some("InvalidRequest" | "MissingContentMD5"), Request::Put) if *is_s3 => {
                format!("a bucket with Object Lock needs {CHECKSUM}")
            }
            (403, _, Request::Put) if *is_s3 => {
                format!("the credentials must allow writing in the bucket {name}, and its policy may require {SSE}")
            }
            (400 | 405 | 501, _, Request::Delete) if *is_s3 => {
                format!("a server without bulk deletion needs {BULK_DELETE}=false")
            }
            (403 | 409, _, Request::Delete) => {
                format!("the object is locked, or the credentials do not allow deleting in the bucket {name}")
            }
            (401 | 403, ..) => {
                format!("the credentials must allow listing, reading, writing and deleting in the bucket {name}")
            }
            (429 | 500.., ..) => "the server is overloaded or failing".to_owned(),
            (_, None, _) if *is_s3 => format!("this is not an S3 response; check {ENDPOINT}"),
            (_, None, _) => format!("this is not an object store's response; check {ENDPOINT}"),
            _ => format!("check the settings of the bucket {name}"),
        }
    }
}

impl Store for Bucket {
    fn put<'a>(&'a self, key: &'a str, parts: Vec<Bytes>) -> Response<'a, ()> {
        let frames = parts.iter().flat_map(|part| part.chunks(FRAME_BYTES).map(|frame| part.slice_ref(frame)));
        let payload = PutPayload::from_iter(frames);
        self.call(Request::Put, async move {
            self.client.put_opts(&self.path(key), payload, PutOptions::default()).await.map(drop)
        })
    }

    fn get<'a>(&'a self, key: &'a str, range: Option<Range<u64>>) -> Response<'a, Bytes> {
        let options = GetOptions::default().with_range(range);
        self.call(Request::Get(key), async move { self.client.get_opts(&self.path(key), options).await?.bytes().await })
    }

    fn list<'a>(&'a self, directory: &'a str) -> Response<'a, Listing> {
        let listing = self.call(Request::List, async move {
            let directory = self.path(directory);
            let found = self.client.list_with_delimiter(Some(&directory)).await?;
            // Some tools mark a directory with an empty object of the same name.
            let name = |path: &Path| path.filename().filter(|_| *path != directory).map(str::to_owned);
            Ok(Listing {
                objects: found.objects.iter().filter_map(|object| name(&object.location)).collect(),
                directories: found.common_prefixes.iter().filter_map(name).collect(),
            })
        });
        self.limit(listing)
    }

    /// Only S3 has delete markers, which a listing has to skip.
    fn list_after<'a>(&'a self, directory: &'a str, start: &'a str) -> Response<'a, Vec<String>> {
        if !self.is_s3 {
            return Box::pin(async move { Ok(self.list(directory).await?.objects) });
        }
        self.limit(self.call(Request::List, async move {
            let start = self.path(&format!("{directory}/{start}"));
            let directory = self.path(directory);
            let found: Vec<_> = self.client.list_with_offset(Some(&directory), &start).try_collect().await?;
            let is_child = |path: &&Path| path.prefix_match(&directory).is_some_and(|rest| rest.count() == 1);
            let children = found.iter().map(|object| &object.location).filter(is_child);
            Ok(children.filter_map(Path::filename).map(str::to_owned).collect())
        }))
    }

    fn delete(&self, keys: Vec<String>) -> Response<'_, ()> {
        let paths = Vec::from_iter(keys.iter().map(|key| Ok(self.path(key))));
        let mut results = self.client.delete_stream(stream::iter(paths).boxed());
        Box::pin(async move {
            let mut refusal = None;
            while let Some(result) = results.next().await {
                match result.err().filter(|it| !is_missing(it)).map(|it| self.explain(Request::Delete, &it)) {
                    Some(error @ StoreError::Refused(_)) => refusal = refusal.or(Some(error)),
                    Some(error) => return Err(error),
                    None => {}
                }
            }
            refusal.map_or(Ok(()), Err)
        })
    }
}

fn is_missing(error: &object_store::Error) -> bool {
    match Failure::behind(error) {
        Some(Failure::Rejected { code: Some(code), .. }) => MISSING_OBJECT.contains(&code.as_str()),
        Some(_) => false,
        // One part of Azure's response to a bulk deletion.
        None => matches!(error, object_store::Error::NotFound { .. }),
    }
}
