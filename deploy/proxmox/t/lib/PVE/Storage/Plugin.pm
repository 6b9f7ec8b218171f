package PVE::Storage::Plugin;

# A stand-in for the base class of Proxmox VE, which Debian does not package. The plugin needs only
# the storage lock, the version of the storage API and the configured storages.

use v5.36;

our $APIVER = 12;
our %STORAGES;

sub PVE::Storage::APIVER () { return $APIVER }

sub PVE::Storage::config () { return { ids => \%STORAGES } }

sub cluster_lock_storage ($class, $storeid, $shared, $timeout, $code) { return $code->() }

1;
