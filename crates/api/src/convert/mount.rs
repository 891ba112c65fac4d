//! Conversions for mounts, volumes, and secret and config files.

use super::encoding::{Optional, Required, Text, messages};
use super::{WireEnum, or_default};
use crate::{Error, types};

messages! {
    SecretFile as "secret_file" { secret, id: Optional<Text>, file: Required, template }

    ConfigFile as "config_file" { config, id: Optional<Text>, file: Required, template }

    FileTarget as "file" { path, uid, gid, mode }

    VolumeSpec as "volume" { labels, driver, driver_opts, external, create_subpath }
}

impl From<model::Mount> for types::Mount {
    fn from(model::Mount { target, read_only, source }: model::Mount) -> Self {
        use types::mount::Source;
        let source = match source {
            model::MountSource::Volume { name, no_copy, subpath, spec } => {
                Source::Volume(types::VolumeMount { name, no_copy, subpath, spec: Some(spec.into()) })
            }
            model::MountSource::Bind { path, create, propagation, recursive, relabel } => {
                let propagation = propagation.number();
                let recursive = recursive.number();
                let relabel = match relabel {
                    None => types::Relabel::None,
                    Some(model::Relabel::Shared) => types::Relabel::Shared,
                    Some(model::Relabel::Private) => types::Relabel::Private,
                };
                Source::Bind(types::BindMount { path, create, propagation, recursive, relabel: relabel.into() })
            }
            model::MountSource::Tmpfs { size, mode, options, long_syntax } => {
                Source::Tmpfs(types::TmpfsMount { size, mode, options, long_syntax })
            }
            model::MountSource::Scratch { name, memory, size, subpath } => {
                Source::Scratch(types::ScratchMount { name, memory, size, subpath })
            }
            model::MountSource::Image { image, id, subpath } => Source::Image(types::ImageMount { image, id, subpath }),
            model::MountSource::VolumesOf { container } => Source::VolumesOf(container),
        };
        Self { target, read_only, source: Some(source) }
    }
}

impl TryFrom<types::Mount> for model::Mount {
    type Error = Error;

    fn try_from(types::Mount { target, read_only, source }: types::Mount) -> Result<Self, Error> {
        use types::mount::Source;
        let source = match source.ok_or(Error::Missing("mount.source"))? {
            Source::Volume(types::VolumeMount { name, no_copy, subpath, spec }) => {
                model::MountSource::Volume { name, no_copy, subpath, spec: or_default(spec)? }
            }
            Source::Bind(types::BindMount { path, create, propagation, recursive, relabel }) => {
                model::MountSource::Bind {
                    path,
                    create,
                    propagation: WireEnum::from_number("bind.propagation", propagation)?,
                    recursive: WireEnum::from_number("bind.recursive", recursive)?,
                    relabel: decode_relabel(relabel)?,
                }
            }
            Source::Tmpfs(types::TmpfsMount { size, mode, options, long_syntax }) => {
                model::MountSource::Tmpfs { size, mode, options, long_syntax }
            }
            Source::Scratch(types::ScratchMount { name, memory, size, subpath }) => {
                model::MountSource::Scratch { name, memory, size, subpath }
            }
            Source::Image(types::ImageMount { image, id, subpath }) => model::MountSource::Image { image, id, subpath },
            Source::VolumesOf(container) => model::MountSource::VolumesOf { container },
        };
        Ok(Self { target, read_only, source })
    }
}

fn decode_relabel(number: i32) -> Result<Option<model::Relabel>, Error> {
    match types::Relabel::try_from(number) {
        Ok(types::Relabel::None) => Ok(None),
        Ok(types::Relabel::Shared) => Ok(Some(model::Relabel::Shared)),
        Ok(types::Relabel::Private) => Ok(Some(model::Relabel::Private)),
        Err(_) => Err(Error::invalid("bind.relabel", number)),
    }
}
