//! `pgstead image`: adds, lists, shows and removes images.

use crate::args::{AddImageArgs, ImageCommands};
use crate::exit::{Exit, Failure};
use crate::screen::Screen;
use crate::wait::{LOOK_EVERY, Progress, SILENCE_MAX, is_passing};
use crate::{render, secret_file};
use pgstead_api::Code;
use pgstead_api::client::{Client, ClientError};
use pgstead_api::images::{AddImage, PART_BYTES_MAX, UploadedArchive};
use pgstead_api::view::{ImageState, ImageView};
use pgstead_types::spec::check_name;
use pgstead_types::{Bytes, Tick};
use ring::digest;
use serde::Serialize;
use serde_json::json;
use std::fs::File;
use std::io::{self, BufRead, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;

const PASSWORD_VARIABLE: &str = "PGSTEAD_REGISTRY_PASSWORD";

#[derive(Serialize)]
struct Added {
    changed: bool,
    #[serde(flatten)]
    image: ImageView,
}

pub async fn run(command: &ImageCommands, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    match command {
        ImageCommands::Add(args) => add(args, client, screen).await,
        ImageCommands::List => screen.show(&client.images().await?, |all, width| render::images(all, width)),
        ImageCommands::Show { name } => screen.show(&client.image(name).await?, render::image),
        ImageCommands::Remove { name } => {
            client.remove_image(name).await?;
            screen.show(&json!({ "removed": name }), |_, _| format!("image {name} is removed"))
        }
    }
}

async fn add(args: &AddImageArgs, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let name = &args.name;
    // The server checks it too, but only after the upload.
    check_name("image name", name).map_err(|error| Failure::usage(error.to_string()))?;
    let ca_file = args.ca_file.as_ref();
    let asked = AddImage {
        name: name.clone(),
        reference: args.reference.clone(),
        user: args.user.clone(),
        password: read_password(args, screen.input)?,
        ca_pem: ca_file.map(|path| secret_file::read_pem("--ca-file", path, screen.input)).transpose()?,
        ..AddImage::default()
    };
    let archive = args.file.as_deref().map(Archive::open).transpose()?;
    let advice = format!("repeat the command to continue, or cancel it with `pgstead image remove {name}`");
    let mut progress = Progress::begin(screen);
    let ended = tokio::select! {
        ended = add_and_wait(args, asked, archive, client, &mut progress) => Some(ended),
        () = tokio::time::sleep(args.timeout) => None,
        Ok(()) = tokio::signal::ctrl_c() => Some(Err(Failure::new(Exit::Interrupted, format!("interrupted; {advice}")))),
    };
    progress.end();
    let added = ended.unwrap_or_else(|| {
        let (waited, last) = (args.timeout.as_secs(), progress.last_in_brackets());
        Err(Failure::new(Exit::InVain, format!("image {name} is not ready after {waited} s{last}; {advice}")))
    })?;
    for state in [ImageState::CannotRun, ImageState::Unreachable] {
        render::image_gap(&added.image, state).map_or(Ok(()), |text| screen.warn(&text))?;
    }
    if let Some(text) = render::image_gap(&added.image, ImageState::Failed).filter(|_| !args.no_wait) {
        return Err(Failure::failed(format!("image {name} is added, but {text}; the nodes keep trying")));
    }
    screen.show(&added, |Added { changed, image }, _| {
        let verb = if *changed { "is added" } else { "was already added" };
        let nodes = render::count_nodes(image);
        format!("image {name} {verb}: Postgres {}, {}; nodes that have it: {nodes}", image.version, image.digest)
    })
}

fn read_password(args: &AddImageArgs, input: &mut dyn BufRead) -> Result<Option<String>, Failure> {
    let text: String = match (&args.user, &args.password_file) {
        (None, _) => return Ok(None),
        (_, Some(path)) => secret_file::read("--password-file", path, input)?,
        _ if args.password_stdin => secret_file::read("--password-stdin", Path::new("-"), input)?,
        _ => std::env::var(PASSWORD_VARIABLE).unwrap_or_default(),
    };
    match text.trim_end_matches(['\r', '\n']) {
        "" => Err(Failure::usage(format!(
            "--user needs a password; give it with --password-stdin, --password-file or {PASSWORD_VARIABLE}"
        ))),
        password => Ok(Some(password.to_string())),
    }
}

async fn add_and_wait(
    args: &AddImageArgs,
    mut asked: AddImage,
    archive: Option<Archive>,
    client: &Client,
    progress: &mut Progress<'_, '_>,
) -> Result<Added, Failure> {
    let mut silence = Silence::default();
    let mut changed = None;
    if let Some(archive) = archive {
        match archive.is_added_as(&args.name, client).await? {
            true => changed = Some(false),
            false => archive.upload(client, progress).await?,
        }
        asked.archive = Some(archive.uploaded);
    }
    let changed = loop {
        if let Some(changed) = changed {
            break changed;
        }
        // The server waits a second before it answers without a result.
        if let Some(adding) = silence.bear(client.add_image(&mut asked).await, progress).await? {
            adding.progress.map_or(Ok(()), |text| progress.say(&text))?;
            changed = adding.result.map(|_| adding.changed);
        }
    };
    loop {
        let Some(image) = silence.bear(client.image(&args.name).await, progress).await? else { continue };
        let gap = |state| render::image_gap(&image, state).filter(|_| !args.no_wait);
        let Some(waiting) = gap(ImageState::Fetching).or_else(|| gap(ImageState::Unknown)) else {
            return Ok(Added { changed, image });
        };
        progress.say(&format!("nodes that have it: {}; {waiting}", render::count_nodes(&image)))?;
        tokio::time::sleep(LOOK_EVERY / 2).await;
    }
}

/// The time since which no server has answered.
#[derive(Default)]
struct Silence(Option<Tick>);

impl Silence {
    /// Returns `None` after a pause if the request should be sent again.
    async fn bear<T>(
        &mut self,
        answer: Result<T, ClientError>,
        progress: &mut Progress<'_, '_>,
    ) -> Result<Option<T>, Failure> {
        match answer {
            Err(error) if is_passing(&error) && Tick::now().since(*self.0.get_or_insert(Tick::now())) < SILENCE_MAX => {
                progress.say("the controller does not answer; still trying")?;
                tokio::time::sleep(LOOK_EVERY).await;
                Ok(None)
            }
            answer => {
                self.0 = None;
                Ok(Some(answer?))
            }
        }
    }
}

struct Archive {
    file: File,
    size_bytes: u64,
    uploaded: UploadedArchive,
}

impl Archive {
    fn open(path: &Path) -> Result<Self, Failure> {
        Self::read(path).map_err(|error| Failure::usage(format!("cannot read {}: {error}", path.display())))
    }

    /// The upload is named by the file's hash, so that a repeated command continues it.
    fn read(path: &Path) -> io::Result<Self> {
        if !path.metadata().map(|found| found.is_file() && found.len() > 0)? {
            return Err(io::Error::other("it is empty or not a regular file; expected an OCI archive"));
        }
        let mut file = File::open(path)?;
        let (mut hash, mut block, mut size_bytes) = (digest::Context::new(&digest::SHA256), vec![0; 1 << 20], 0);
        while let count @ 1.. = file.read(&mut block)? {
            hash.update(&block[..count]);
            size_bytes += count as u64;
        }
        let upload = Vec::from_iter(hash.finish().as_ref()[..16].iter().map(|byte| format!("{byte:02x}"))).concat();
        let file_name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        Ok(Self { file, size_bytes, uploaded: UploadedArchive { upload, file_name } })
    }

    /// Whether the image came from this very file, and the nodes do not need it again.
    async fn is_added_as(&self, name: &str, client: &Client) -> Result<bool, Failure> {
        match client.image(name).await {
            Ok(image) => {
                let is_in = |state| image.nodes_in(state).next().is_some();
                Ok(image.source == self.uploaded.source() && is_in(ImageState::Present) && !is_in(ImageState::Failed))
            }
            Err(error) if error.code() == Some(Code::NotFound) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    async fn upload(&self, client: &Client, progress: &mut Progress<'_, '_>) -> Result<(), Failure> {
        let (mut silence, mut offset, mut part) = (Silence::default(), 0, Vec::new());
        while offset < self.size_bytes {
            progress.say(&format!("uploading {}: {} %", Bytes(self.size_bytes), offset * 20 / self.size_bytes * 5))?;
            part.resize(PART_BYTES_MAX.min(usize::try_from(self.size_bytes - offset).unwrap_or(usize::MAX)), 0);
            let read = self.file.read_exact_at(&mut part, offset);
            read.map_err(|error| Failure::failed(format!("cannot read {}: {error}", self.uploaded.file_name)))?;
            let answer = client.upload_image_part(&self.uploaded.upload, self.size_bytes, offset, &part).await;
            offset = silence.bear(answer, progress).await?.unwrap_or(offset);
        }
        Ok(())
    }
}
