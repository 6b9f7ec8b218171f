package api

// MountOptions are the options in /etc/fstab for a file system on a multipath device. With them, systemd
// mounts it however late the site comes up, and the rest of the host's boot does not wait for that.
const MountOptions = "_netdev,nofail,X-mount.mkdir,x-systemd.device-timeout=0,x-systemd.mount-timeout=0"
