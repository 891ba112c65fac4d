//! The overlayfs format that every mount, reader and writer of layers must agree on.
//!
//! Only the host's root can use `trusted.*` xattrs, so in a user namespace overlayfs keeps its own in `user.*`.

use crate::userns;

struct Format {
    mount_options: &'static str,
    xattr_prefix: &'static str,
    opaque_xattr: &'static str,
}

const TRUSTED: Format = Format {
    mount_options: "redirect_dir=off,metacopy=off,index=off",
    xattr_prefix: "trusted.overlay.",
    opaque_xattr: "trusted.overlay.opaque",
};

/// `userxattr` turns redirects and `metacopy` off. It conflicts with `redirect_dir=off` on kernels that are built with
/// `OVERLAY_FS_REDIRECT_ALWAYS_FOLLOW`.
const USER: Format =
    Format { mount_options: "userxattr,index=off", xattr_prefix: "user.overlay.", opaque_xattr: "user.overlay.opaque" };

fn format() -> Format {
    if userns::is_initial() { TRUSTED } else { USER }
}

/// Returns the options of every overlay mount. They keep layers self-contained, because layers are read without a
/// mount and committed as images.
pub fn mount_options() -> &'static str {
    format().mount_options
}

/// Returns how the names of the xattrs start that these mounts interpret.
pub fn xattr_prefix() -> &'static str {
    format().xattr_prefix
}

/// Returns the xattr that marks a directory as opaque: overlayfs then hides its contents in lower layers.
pub fn opaque_xattr() -> &'static str {
    format().opaque_xattr
}
