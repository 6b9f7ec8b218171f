package PVE::Storage::Custom::IsergatePlugin;

# The Proxmox VE storage type "isergate": one gateway volume per disk. See docs/hosts/proxmox.md.
#
# Proxmox adds trailing arguments between releases, so the methods that it calls accept extra ones.

use v5.36;

use parent 'PVE::Storage::Plugin';

use Digest::SHA qw(sha256_hex);
use File::Path qw(make_path);
use JSON ();
use List::Util qw(any first max min minstr sum0 uniq);
use POSIX qw(ceil);
use Time::HiRes ();

use Isergate::Client;
use Isergate::Host qw(
    add_disk checked disk_locked down_portals files host_file host_transport initiator linked_naa locked
    logout_if_unused map_of rdma_ports read_file remove_disk sessions set_link targets_of write_file
);
use Isergate::Restore qw(restore_sessions);
use Isergate::Stream qw(read_size receive_disk send_disk);

my $NEWEST_API = 15;
my $MIB = 1 << 20;

# Proxmox aborts a call that holds the storage lock after 60 s.
my $CALL_SECONDS = 50;
my $ROLLBACK_SECONDS = 600;
my $PATH_RETRY_SECONDS = 60;
my $TRANSPORT_CHECK_SECONDS = 300;
my $PURGE_SECONDS = 30;
my $DETACH_SECONDS = 10;

# pvestatd polls all storages and guests in turn, every 10 s.
my $STATUS_SECONDS = 5;
my $USAGE_CACHE_SECONDS = 300;

# The wait for a snapshot's upload ends after this long without progress.
my $STALL_SECONDS = 300;
my $PROGRESS_SECONDS = 30;

# The origin of a template's linked clones. No snapshot of Proxmox has a colon in its name.
my $BASE_SNAPSHOT = 'pve:base';

my $DISK_NAME = qr/(vm|base)-(\d+)-[\w.-]+/a;

# Proxmox's names for the scratch disks of a backup, and for saved RAM.
my $TEMPORARY_NAME = qr/\Avm-\d+-(?:fleece-\d+\z|state-)/a;

my $STREAM_FORMAT = 'raw+size';

# Configuration

# Proxmox refuses a newer version than its own, and warns of an older one.
sub api ($class, @) { return min(PVE::Storage::APIVER(), $NEWEST_API) }

sub type ($class, @) { return 'isergate' }

sub plugindata ($class, @) {
    return {
        content => [{ images => 1, rootdir => 1 }, { images => 1 }],
        format => [{ raw => 1 }, 'raw'],
        'sensitive-properties' => { password => 1 },
    };
}

# All storage types share one namespace of properties.
sub properties ($class, @) {
    my $text = sub ($description, @more) { return { description => $description, type => 'string', @more } };
    my $number = sub ($description, @more) { return $text->($description, type => 'integer', minimum => 0, @more) };
    my @levels = (enum => [qw(memory local quorum object)]);
    return {
        'isergate-api' => $text->('API addresses of the gateway nodes, as https://HOST:PORT, separated by commas.'),
        'isergate-ca' => $text->('File with the certificate authority of the API.'),
        'isergate-prefix' => $text->('Prefix of the volume names.', pattern => '[A-Za-z0-9][A-Za-z0-9._-]{0,23}'),
        'isergate-transport' => $text->('Transport between the hosts and the gateway.', enum => [qw(auto iser tcp)], default => 'auto'),
        'isergate-ack' => $text->('Persistence level at which new disks acknowledge a write.', @levels),
        'isergate-flush' => $text->('Persistence level at which new disks acknowledge a flush.', @levels),
        'isergate-on-unmet' => $text->('What new disks do when a level cannot be reached.', enum => [qw(block error degrade)]),
        'isergate-recovery-point' => $number->('Seconds within which new disks upload a write.'),
        'isergate-encrypt' => $text->('Encrypt new disks in the bucket.', type => 'boolean'),
        'isergate-max-iops' => $number->('IOPS limit of each new disk.'),
        'isergate-max-bandwidth' => $number->('Bandwidth limit of each new disk, in MiB/s.'),
        'isergate-labels' => $text->('Labels of new disks, as KEY=VALUE, separated by commas.'),
        'isergate-history' => $number->('Seconds for which new disks keep their past states.'),
        'isergate-cache' => $text->('Whether new disks are pinned in the read cache.', enum => [qw(auto pinned)]),
        'isergate-purge-after' => $number->('Days for which a deleted disk can be undeleted.', maximum => 3650, default => 7),
    };
}

sub options ($class, @) {
    return {
        (map { $_ => { optional => 1 } } keys $class->properties->%*, qw(password content format nodes disable shared bwlimit)),
        'isergate-api' => {},
        'isergate-prefix' => { fixed => 1 },
    };
}

sub on_add_hook ($class, $storeid, $scfg, %sensitive) {
    die "isergate: no API token: pass it with --password\n" if !defined $sensitive{password};
    $scfg->{shared} //= 1;
    $class->on_update_hook($storeid, $scfg, %sensitive);

    return if eval { check_new_storage($storeid, $scfg); 1 };
    my $error = $@;
    $class->on_delete_hook($storeid);
    die $error;
}

sub check_new_storage ($storeid, $scfg) {
    my $refuse = sub ($other) {
        die "isergate: storage $other already uses the prefix $scfg->{'isergate-prefix'} on this gateway: "
            . "choose another, such as $scfg->{'isergate-prefix'}b-\n";
    };
    $refuse->($_) for aliases($storeid, $scfg);
    return if $scfg->{disable};

    # Any name with the prefix shows whether the addresses, the token and its scope are right.
    my $api = client($storeid, $scfg, 0);
    $api->if_exists(GET => volume_url($scfg, 'vm-0-check'));

    # Different addresses can lead to one gateway. A storage that does not answer proves nothing.
    my %volumes = map { $_->{uuid} => $_ } values volumes($api, $scfg)->%*;
    my $others = with_same_prefix($storeid, $scfg);
    for my $id (grep { !$others->{$_}{disable} } sort keys %$others) {
        my $theirs = eval { volumes(client($id, $others->{$id}, 0), $scfg) } or next;
        $refuse->($id) if any { $volumes{ $_->{uuid} } } values %$theirs;
    }
    warn "isergate: some disks with this prefix are hidden, because they belong to $_\n"
        for uniq map { other_owner($storeid, $scfg, $_) } values %volumes;
    return;
}

sub on_update_hook ($class, $storeid, $update, %sensitive) {
    configured_labels($update);
    return if !exists $sensitive{password};
    my ($token) = ($sensitive{password} // '') =~ /\A\s*([!-~]+)\s*\z/
        or die "isergate: invalid API token: pass the output of 'isergate token create' with --password\n";
    make_path(token_file($storeid) =~ s{/[^/]+\z}{}r, { mode => oct 700 });
    write_file(token_file($storeid), "$token\n");
    return;
}

sub on_delete_hook ($class, $storeid, @) {
    unlink token_file($storeid);
    return;
}

sub storage_id ($storeid) { return checked('storage ID', $storeid, qr/\w[\w.-]*/a) }

sub token_file ($storeid) { return host_file('/etc/pve/priv/storage/' . storage_id($storeid) . '.pw') }

sub client ($storeid, $scfg, $seconds = $CALL_SECONDS, $round_seconds = undef) {
    my $token = read_file(token_file($storeid))
        or die "isergate: storage $storeid has no API token: run 'pvesm set $storeid --password TOKEN'\n";
    return Isergate::Client->new(
        urls => $scfg->{'isergate-api'},
        ca => $scfg->{'isergate-ca'},
        token => $token,
        seconds => $seconds,
        round_seconds => $round_seconds,
    );
}

# The fields that creating and cloning a volume have in common.
sub policy ($scfg) {
    my %fields = (
        limits => {
            max_iops => 0 + ($scfg->{'isergate-max-iops'} // 0),
            max_bytes_per_second => $MIB * ($scfg->{'isergate-max-bandwidth'} // 0),
        },
    );
    $fields{tr/-/_/r} = $scfg->{"isergate-$_"} for grep { $scfg->{"isergate-$_"} } qw(ack flush on-unmet);
    $fields{recovery_point_seconds} = 0 + $scfg->{'isergate-recovery-point'} if $scfg->{'isergate-recovery-point'};
    return %fields;
}

sub configured_labels ($scfg) {
    my %labels;
    for my $pair (split /,/, $scfg->{'isergate-labels'} // '') {
        my ($key, $value) = $pair =~ m{\A\s*((?!pve\.)[[:alnum:]][\w./-]*)=([ -~]*?)\s*\z}a
            or die "isergate: invalid label '$pair': use KEY=VALUE in ASCII, with a key that does not begin with 'pve.'\n";
        $labels{$key} = $value;
    }
    return %labels;
}

# Returns the labels, history and cache mode of a new disk. A temporary one gets none of the user's.
sub disk_settings ($storeid, $scfg, $name) {
    return (labels => { owner_labels($storeid)->%*, 'pve.temporary' => 'true' }) if $name =~ $TEMPORARY_NAME;
    my %fields = (labels => { owner_labels($storeid)->%*, configured_labels($scfg) });
    $fields{history_seconds} = 0 + $scfg->{'isergate-history'} if $scfg->{'isergate-history'};
    $fields{cache} = 'pinned' if ($scfg->{'isergate-cache'} // '') eq 'pinned';
    return %fields;
}

# Ownership

# Returns the configurations of this cluster's other storages with the same prefix, by ID.
sub with_same_prefix ($storeid, $scfg) {
    my $all = PVE::Storage::config()->{ids};
    my @ids = grep { $_ ne $storeid && ($all->{$_}{'isergate-prefix'} // '') eq $scfg->{'isergate-prefix'} } keys %$all;
    return { $all->%{@ids} };
}

sub addresses ($scfg) { return map { lc s{[\s/]}{}gr } split /,/, $scfg->{'isergate-api'} }

# Returns the IDs of the other storages that are configured for the same volumes.
sub aliases ($storeid, $scfg) {
    my $others = with_same_prefix($storeid, $scfg);
    my %known = map { $_ => 1 } addresses($scfg);
    my @ids;
    while (my $id = first { any { $known{$_} } addresses($others->{$_}) } sort keys %$others) {
        $known{$_} = 1 for addresses(delete $others->{$id});
        push @ids, $id;
    }
    return @ids;
}

# The ID is derived from the cluster's certificate authority, so hosts that create the file at the
# same time agree. The file preserves it when the authority is replaced.
sub cluster_id () {
    my $file = host_file('/etc/pve/isergate-cluster-id');
    my $id = read_file($file);
    if ($id eq '') {
        $id = substr sha256_hex(read_file(host_file('/etc/pve/pve-root-ca.pem'))), 0, 16;
        eval { write_file($file, "$id\n"); 1 } or warn $@;    # read-only without quorum
    }
    return checked("cluster ID in $file", $id, qr/[\w.-]{1,64}/a);
}

sub owner_labels ($storeid) { return { 'pve.cluster' => cluster_id(), 'pve.storage' => $storeid } }

# Describes the owner of a volume, or returns nothing if this storage may change it.
sub other_owner ($storeid, $scfg, $volume) {
    my ($cluster, $storage) = $volume->{labels}->@{qw(pve.cluster pve.storage)};
    return if !defined $cluster;
    return "Proxmox cluster $cluster" if $cluster ne cluster_id();
    return if !defined $storage || $storage eq $storeid;
    my $other = with_same_prefix($storeid, $scfg)->{$storage};
    return if !$other || $other->{disable} || any { $_ eq $storage } aliases($storeid, $scfg);
    return "storage $storage";
}

# Returns the volume, or dies if it has another owner.
sub owned ($storeid, $scfg, $volume) {
    my $owner = other_owner($storeid, $scfg, $volume) or return $volume;
    die "isergate: volume $volume->{name} belongs to $owner: if it is no longer used there, "
        . "run 'isergate volume set $volume->{name} --label pve.cluster-' on the gateway\n";
}

# Labels a volume that this host uses, unless it has an owner.
sub adopt ($api, $storeid, $volume) {
    return if defined $volume->{labels}{'pve.cluster'};
    $api->if_exists(PATCH => "/volumes/$volume->{uuid}/labels", { set => owner_labels($storeid) });
    return;
}

# Adopts the disks that were already active when the plugin was upgraded. It runs once per boot.
sub adopt_active ($api, $storeid, $scfg) {
    my $marker = host_file('/run/isergate-proxmox.' . storage_id($storeid) . '.adopted');
    return if -e $marker;
    my $volumes = volumes($api, $scfg);
    adopt($api, $storeid, $volumes->{$_}) for grep { /\A$DISK_NAME\z/ && -l link_path($storeid, $_) } sort keys %$volumes;
    write_file($marker, '');
    return;
}

# Names

# A linked clone does not depend on its template, so its name does not include the template's.
sub parse_volname ($class, $volname, @) {
    my ($name, $kind, $vmid) = $volname =~ /\A($DISK_NAME)\z/
        or die "isergate: invalid disk name '$volname': use vm-ID-NAME, with letters, digits and '._-'\n";
    return ('images', $name, $vmid, undef, undef, $kind eq 'base', 'raw');
}

sub volume_name ($scfg, $volname) {
    my $name = $scfg->{'isergate-prefix'} . (__PACKAGE__->parse_volname($volname))[1];
    return checked('volume name (at most 64 characters with the prefix)', $name, qr/[\w.-]{1,64}/a);
}

sub snapshot_name ($snapname) { return checked('snapshot name', $snapname, qr/\w[\w.:-]*/a) }

sub at_snapshot ($snapname) { return $snapname ? '@' . snapshot_name($snapname) : '' }

sub volume_url ($scfg, $volname) { return '/volumes/' . volume_name($scfg, $volname) }

sub escape ($text) { return $text =~ s/([^\w.:-])/sprintf '%%%02X', ord $1/gaer }

sub bytes ($number) { return 0 + checked('size', $number, qr/\d+/a) }

# Proxmox also asks for the paths of disks that do not exist, so the path is a link that activation
# points at the disk's NAA. Proxmox takes equal paths for one disk, so aliases share a directory.
sub path ($class, $scfg, $volname, $storeid, $snapname = undef, @) {
    my ($vtype, $name, $vmid) = $class->parse_volname($volname);
    my $path = link_path(minstr($storeid, aliases($storeid, $scfg)), $name, $snapname);
    return wantarray ? ($path, $vmid, $vtype) : $path;
}

sub link_path ($storeid, $volname, $snapname = undef) {
    my $name = (__PACKAGE__->parse_volname($volname))[1];
    return host_file('/dev/isergate/' . storage_id($storeid) . "/$name" . at_snapshot($snapname));
}

# Returns a disk's links on this host. Earlier releases made one for each alias.
sub links ($storeid, $scfg, @disk) { return grep { -l } map { link_path($_, @disk) } $storeid, aliases($storeid, $scfg) }

# Returns the storage's volumes, by their names without the prefix.
sub volumes ($api, $scfg) {
    my $prefix = $scfg->{'isergate-prefix'};
    return { map { $_->{name} =~ /\A\Q$prefix\E([\w.-]+)\z/a ? ($1 => $_) : () } $api->call(GET => '/volumes')->@* };
}

sub free_name ($volumes, $vmid) {
    my $number = 0;
    $number++ while $volumes->{"vm-$vmid-disk-$number"} || $volumes->{"base-$vmid-disk-$number"};
    return "vm-$vmid-disk-$number";
}

# The storage

# Data that a linked clone shares with its origin counts for the origin.
sub used_bytes ($volume) { return bytes(min($volume->{size_bytes}, $volume->{object_bytes} + $volume->{dirty_bytes})) }

# Returns the space that the disks use, or undef. It is cached, because it takes a list of all volumes.
sub storage_usage ($api, $storeid, $scfg) {
    my $file = host_file('/run/isergate-proxmox.' . storage_id($storeid) . '.usage');
    my ($used) = read_file($file) =~ /\A(\d+)\z/a;
    return $used if is_recent($file, $USAGE_CACHE_SECONDS);
    eval { $used = sum0 map { used_bytes($_) } values volumes($api, $scfg)->%*; 1 } or warn $@;
    write_file($file, $used // '');
    return $used;
}

# The free space is what can still be allocated: the quota bounds the sizes of disks, not their data.
sub status ($class, $storeid, $scfg, @) {
    my $api = client($storeid, $scfg, 0, $STATUS_SECONDS);
    my $capacity = $api->call(GET => '/capacity');
    eval { adopt_active($api, $storeid, $scfg); 1 } or warn $@;
    my $used = min(bytes($capacity->{provisioned_bytes}), storage_usage($api, $storeid, $scfg) // ());
    my $free = bytes($capacity->{available_bytes} // $capacity->{max_volume_bytes});
    return (bytes($capacity->{quota_bytes} // $used + $free), $free, 0 + $used, 1);
}

# pvestatd calls this every few seconds. It adds the paths that an activation had to leave out, and
# replaces outdated sessions, such as those of a fallback.
sub activate_storage ($class, $storeid, $scfg, @) {
    my $marker = missing_paths_marker($storeid);
    eval { check_transport($storeid, $scfg); 1 } or warn $@;
    return 1 if !-e $marker || is_recent($marker, $PATH_RETRY_SECONDS);
    my $retry = sub {
        write_file($marker, '');
        my $api = client($storeid, $scfg, 0, $STATUS_SECONDS);
        my %active = map { $_->{target} => $_ } grep { map_of($_->{naa}) } attachments($api, host => initiator());
        my $unfinished = 0;
        for my $attachment (map { attach($api, attached_disk($_)) } values %active) {
            my $may_move = !is_contested($scfg, $attachment->{target});
            state_transport($storeid, $scfg, $attachment) if $may_move;
            $unfinished += () = connect_disk($api, $scfg, $attachment);
            $unfinished += restore_sessions($attachment, transport_setting($scfg), $may_move);
        }
        unlink $marker if !$unfinished;
    };
    eval { locked($retry, 0); 1 } or warn $@;
    return 1;
}

sub is_recent ($file, $seconds) { return -e $file && abs(time - (stat _)[9]) < $seconds }

# Has the sessions reviewed after a change of the option or of the host's RDMA ports. It also does
# so after an upgrade from a release that wrote no such file.
sub check_transport ($storeid, $scfg) {
    my $file = host_file('/run/isergate-proxmox.' . storage_id($storeid) . '.transport');
    return if is_recent($file, $TRANSPORT_CHECK_SECONDS);
    my $setting = transport_setting($scfg);
    my $current = join ' ', "$setting:", map { ($_->{fabric}, $_->{interfaces}->@*) } $setting eq 'auto' ? rdma_ports() : ();
    my $marker = missing_paths_marker($storeid);
    write_file($marker, '') if !-e $marker && read_file($file) ne $current && sessions();
    write_file($file, $current);
    return;
}

sub missing_paths_marker ($storeid) { return host_file('/run/isergate-proxmox.' . storage_id($storeid) . '.missing-paths') }

sub deactivate_storage ($class, @) { return 1 }

sub list_images ($class, $storeid, $scfg, $vmid = undef, $vollist = undef, @) {
    my $volumes = volumes(client($storeid, $scfg, 0), $scfg);
    my %wanted = map { $_ => 1 } @{ $vollist // [] };
    my @images;
    for my $name (sort keys %$volumes) {
        my (undef, $owner) = $name =~ /\A$DISK_NAME\z/ or next;
        next if $vollist ? !$wanted{"$storeid:$name"} : defined $vmid && $owner ne $vmid;
        next if !$vollist && other_owner($storeid, $scfg, $volumes->{$name});
        push @images, {
            volid => "$storeid:$name",
            vmid => $owner,
            format => 'raw',
            size => bytes($volumes->{$name}{size_bytes}),
            used => used_bytes($volumes->{$name}),
        };
    }
    return \@images;
}

sub volume_has_feature ($class, $scfg, $feature, $storeid, $volname, $snapname = undef, $running = undef, @) {
    my $is_base = ($class->parse_volname($volname))[5];
    return 1 if $feature eq 'copy';
    return $snapname || !$running if $feature eq 'clone';    # a running VM's disks would differ in time
    return !$snapname if $feature eq 'sparseinit';
    return !$is_base if $feature eq 'snapshot';
    return !$is_base && !$snapname if $feature eq 'template' || $feature eq 'rename';
    return 0;
}

# Disks

# The file holds a disk's old size, and those tried since, until this host completes a resize.
sub resize_marker ($naa) { return host_file('/run/isergate-proxmox.' . checked('NAA', $naa, qr/[0-9a-f]{32}/) . '.resizing') }

# Returns the size that the guest knows. After a failed resize that is the old one: with the new
# one, Proxmox would skip a repeated resize, or add an increment twice.
sub guest_size ($volume) {
    my ($old, @tried) = split ' ', read_file(resize_marker($volume->{naa}));
    return bytes((any { $_ == $volume->{size_bytes} } @tried) ? $old : $volume->{size_bytes});
}

sub volume_size_info ($class, $scfg, $storeid, $volname, @) {
    my $volume = client($storeid, $scfg)->call(GET => volume_url($scfg, $volname));
    return wantarray ? (guest_size($volume), 'raw', used_bytes($volume), undef) : guest_size($volume);
}

# Creates a volume under a temporary name and then renames it, so that an aborted call leaves no
# disk. The caller holds the storage lock, so its other temporary volumes are from aborted calls.
sub add_volume ($storeid, $scfg, $vmid, $name, $url, %request) {
    my $api = client($storeid, $scfg);
    my ($prefix, $volumes) = ($scfg->{'isergate-prefix'}, volumes($api, $scfg));
    $api->if_exists(DELETE => "/volumes/$prefix$_", { purge => JSON::true })
        for grep { /\Aincomplete-[0-9a-f]{12}\z/ && !other_owner($storeid, $scfg, $volumes->{$_}) } keys %$volumes;

    $name = claim_name($volumes, $vmid, $name);
    my $final = volume_name($scfg, $name);
    my $temporary = sprintf '%sincomplete-%08x%04x', $prefix, time, ($$ + rand 1 << 16) % (1 << 16);
    my $volume = $api->call(POST => $url, { policy($scfg), disk_settings($storeid, $scfg, $name), %request, name => $temporary });
    $api->call(POST => "/volumes/$volume->{uuid}/rename", { name => $final });
    return $name;
}

# Returns the requested name of a VM's new disk, or else a free one.
sub claim_name ($volumes, $vmid, $requested) {
    my (undef, $name, $owner, undef, undef, $is_base) = __PACKAGE__->parse_volname($requested || free_name($volumes, $vmid));
    die "isergate: invalid disk name '$name': it must begin with vm-$vmid-\n" if $is_base || $owner ne $vmid;
    die "isergate: disk $name already exists\n" if $volumes->{$name};
    return $name;
}

sub alloc_image ($class, $storeid, $scfg, $vmid, $format, $name, $kib, @) {
    die "isergate: unsupported format '$format': use raw\n" if $format ne 'raw';
    return add_volume(
        $storeid, $scfg, $vmid, $name, '/volumes',
        size_bytes => max($MIB, 1024 * ceil($kib)),    # an EFI disk is below the gateway's minimum
        encrypt => $scfg->{'isergate-encrypt'} ? JSON::true : JSON::false,
    );
}

sub clone_image ($class, $scfg, $storeid, $volname, $vmid, $snapname = undef, @) {
    my $is_base = ($class->parse_volname($volname))[5];
    return add_volume(
        $storeid, $scfg, $vmid, undef, volume_url($scfg, $volname) . '/clone',
        snapshot => $snapname || ($is_base ? $BASE_SNAPSHOT : ''),

        # A template may have grown since its snapshot.
        size_bytes => $is_base && !$snapname ? scalar $class->volume_size_info($scfg, $storeid, $volname) : 0,
    );
}

sub free_image ($class, $storeid, $scfg, $volname, @) {
    my $api = client($storeid, $scfg);
    my $volume = $api->if_exists(GET => volume_url($scfg, $volname)) or return;
    owned($storeid, $scfg, $volume);
    die "isergate: disk $volname is protected on the gateway\n" if $volume->{protected};
    for my $snapname (uniq '', map { $_->{snapshot} // '' } attachments($api, volume => $volume->{uuid})) {
        $class->detach_everywhere($api, $storeid, $scfg, $volname, $snapname);
    }

    # The name alone is no proof: a guest's disk can be renamed to it. Proxmox snapshots neither kind.
    my $temporary = $volname =~ $TEMPORARY_NAME && $volume->{labels}{'pve.temporary'} && !$volume->{snapshots}{count};
    my $seconds = $temporary ? 0 : 86_400 * ($scfg->{'isergate-purge-after'} // 7);
    if (!$seconds && !$volume->{bucket_down_since}) {
        my (undef, $error) = client($storeid, $scfg, $PURGE_SECONDS)->request(DELETE => "/volumes/$volume->{uuid}", { purge => JSON::true });
        return if !$error || $error->{reason} eq 'volume_not_found';
        die "isergate: $error->{message}\n" if $error->{reason} ne 'unavailable';
    }

    # A purge needs the bucket. With the shortest delay, the gateway completes it after an outage.
    $api->if_exists(DELETE => "/volumes/$volume->{uuid}", { purge_after_seconds => $seconds || 1 });
    return;
}

sub create_base ($class, $storeid, $scfg, $volname, @) {
    my (undef, $name, undef, undef, undef, $is_base) = $class->parse_volname($volname);
    die "isergate: disk $name is already a template\n" if $is_base;
    my ($api, $base) = (client($storeid, $scfg), $name =~ s/\Avm-/base-/r);
    my ($volume, $renamed) = volumes($api, $scfg)->@{ $name, $base };
    return $base if $renamed && !$volume;    # by an earlier attempt
    die "isergate: disk $base already exists\n" if $renamed;
    die "isergate: disk $name does not exist\n" if !$volume;
    owned($storeid, $scfg, $volume);

    $class->deactivate_volume($storeid, $scfg, $name);
    my $url = "/volumes/$volume->{uuid}";
    $api->if_exists(DELETE => "$url/snapshots/$BASE_SNAPSHOT");    # that of an earlier attempt may be outdated
    $api->call(POST => "$url/snapshots", { name => $BASE_SNAPSHOT });
    $api->call(POST => "$url/rename", { name => volume_name($scfg, $base) });
    return $base;
}

sub rename_volume ($class, $scfg, $storeid, $volname, $vmid, $name = undef, @) {
    my $api = client($storeid, $scfg);
    my $volumes = volumes($api, $scfg);
    my $volume = $volumes->{$volname} or die "isergate: disk $volname does not exist\n";
    owned($storeid, $scfg, $volume);
    $name = claim_name($volumes, $vmid, $name);
    $class->deactivate_volume($storeid, $scfg, $volname);
    $api->call(POST => "/volumes/$volume->{uuid}/rename", { name => volume_name($scfg, $name) });
    return "$storeid:$name";
}

sub volume_resize ($class, $scfg, $storeid, $volname, $size, $running = undef, $snapname = undef, @) {
    die "isergate: a snapshot cannot be resized\n" if $snapname;
    my $api = client($storeid, $scfg);
    my $volume = owned($storeid, $scfg, $api->call(GET => volume_url($scfg, $volname)));
    $size = max($MIB, bytes($size));
    die "isergate: disk $volname cannot shrink below $volume->{size_bytes} bytes\n" if $size < $volume->{size_bytes};
    if (my @down = down_portals($volume->{naa})) {
        die "isergate: cannot resize $volname while a path is down (@down): retry when it is back, or stop the guest\n";
    }
    my $active = links($storeid, $scfg, $volname);
    write_file(resize_marker($volume->{naa}), join ' ', guest_size($volume), $volume->{size_bytes}, $size) if $active;
    $api->call(PATCH => "/volumes/$volume->{uuid}", { size_bytes => 0 + $size });

    # Proxmox resizes the VM's disk next, so the host must see the new size by then.
    $class->activate_volume($storeid, $scfg, $volname) if $active;
    unlink resize_marker($volume->{naa});
    return $size;
}

# Export and import

sub stream_formats ($base_snapshot, $with_snapshots) { return defined $base_snapshot || $with_snapshots ? () : $STREAM_FORMAT }

sub check_stream ($format, @options) {
    return if any { $_ eq $format } stream_formats(@options);
    die "isergate: unsupported stream: use the format $STREAM_FORMAT, without --with-snapshots and --base\n";
}

sub volume_export_formats ($class, $scfg, $storeid, $volname, $snapname = undef, $base = undef, $with_snapshots = 0, @) {
    return stream_formats($base, $with_snapshots);
}

sub volume_import_formats ($class, @arguments) { return $class->volume_export_formats(@arguments) }

# Passes a disk's device to $code. The disk stays active only if it was before.
sub with_device ($class, $storeid, $scfg, $volname, $snapname, $code) {
    my $was_active = links($storeid, $scfg, $volname, $snapname);
    my $succeeded = eval {
        $class->activate_volume($storeid, $scfg, $volname, $snapname);
        $code->(scalar $class->path($scfg, $volname, $storeid, $snapname));
        1;
    };
    my $error = $@;
    eval { $class->deactivate_volume($storeid, $scfg, $volname, $snapname) if !$was_active; 1 } or warn $@;
    die $error if !$succeeded;
    return;
}

sub volume_export ($class, $scfg, $storeid, $stream, $volname, $format, $snapname = undef, $base = undef, $with_snapshots = 0, @) {
    check_stream($format, $base, $with_snapshots);
    $class->with_device($storeid, $scfg, $volname, $snapname, sub ($device) { send_disk($device, $stream) });
    return;
}

# Proxmox calls this without the storage lock. A template arrives as a plain disk, and is converted.
sub volume_import (
    $class, $scfg, $storeid, $stream, $volname, $format,
    $snapname = undef, $base = undef, $with_snapshots = 0, $may_rename = 0, @
) {
    check_stream($format, $base, $with_snapshots);
    my (undef, $wanted, $vmid, undef, undef, $is_base) = $class->parse_volname($volname);
    my $size = bytes(read_size($stream));
    my $exclusively = sub ($code) { $class->cluster_lock_storage($storeid, $scfg->{shared}, undef, $code) };
    my $name = $exclusively->(sub {
        my ($volumes, $plain) = (volumes(client($storeid, $scfg), $scfg), $wanted =~ s/\Abase-/vm-/r);
        my $taken = first { $volumes->{$_} } $wanted, $plain;
        die "isergate: disk $taken already exists\n" if $taken && !$may_rename;
        return $class->alloc_image($storeid, $scfg, $vmid, 'raw', $taken ? undef : $plain, $size / 1024);
    });
    my $succeeded = eval {
        $class->with_device($storeid, $scfg, $name, undef, sub ($device) { receive_disk($stream, $size, $device) });
        $name = $exclusively->(sub { $class->create_base($storeid, $scfg, $name) }) if $is_base;
        1;
    };
    return "$storeid:$name" if $succeeded;
    my $error = $@;
    eval { $exclusively->(sub { $class->free_image($storeid, { %$scfg, 'isergate-purge-after' => 0 }, $name) }); 1 } or warn $@;
    die $error;
}

# Snapshots

sub snapshot_url ($scfg, $volname, $snapname) { return volume_url($scfg, $volname) . '/snapshots/' . snapshot_name($snapname) }

sub volume_snapshot_needs_fsfreeze ($class, @) { return 1 }

sub volume_snapshot ($class, $scfg, $storeid, $volname, $snapname, @) {
    my $api = client($storeid, $scfg);
    owned($storeid, $scfg, $api->call(GET => volume_url($scfg, $volname)));

    # The gateway would return an existing snapshot, whatever its age.
    my $existing = $api->if_exists(GET => snapshot_url($scfg, $volname, $snapname));
    die "isergate: snapshot $snapname of $volname already exists\n" if $existing && !$existing->{deleted};
    $api->call(POST => volume_url($scfg, $volname) . '/snapshots', { name => $snapname });
    return;
}

sub volume_snapshot_delete ($class, $scfg, $storeid, $volname, $snapname, @) {
    my ($api, $url) = (client($storeid, $scfg), snapshot_url($scfg, $volname, $snapname));
    $api->if_exists(GET => $url) or return;
    owned($storeid, $scfg, $api->call(GET => volume_url($scfg, $volname)));
    $class->detach_everywhere($api, $storeid, $scfg, $volname, $snapname);
    $api->if_exists(DELETE => $url);
    return;
}

sub volume_rollback_is_possible ($class, $scfg, $storeid, $volname, $snapname, @) {
    my $api = client($storeid, $scfg);
    my $volume = owned($storeid, $scfg, $api->call(GET => volume_url($scfg, $volname)));
    die "isergate: disk $volname is protected on the gateway\n" if $volume->{protected};
    my $snapshot = $api->call(GET => snapshot_url($scfg, $volname, $snapname));
    die "isergate: snapshot $snapname of $volname is damaged: $snapshot->{damage}\n" if $snapshot->{damage};
    return 1;
}

sub volume_snapshot_rollback ($class, $scfg, $storeid, $volname, $snapname, @) {
    my $api = client($storeid, $scfg, $ROLLBACK_SECONDS);
    owned($storeid, $scfg, $api->call(GET => volume_url($scfg, $volname)));
    my $snapshot = $api->call(GET => snapshot_url($scfg, $volname, $snapname));
    $class->detach_everywhere($api, $storeid, $scfg, $volname, undef);
    $api->call(POST => "/volumes/$snapshot->{volume_uuid}/rollback", { snapshot => $snapshot->{uuid} });
    return;
}

# Activation

sub attachments ($api, %filter) {
    my $query = join '&', map { "$_=" . escape($filter{$_}) } sort keys %filter;
    return @{ $api->if_exists(GET => "/attachments?$query") // [] };
}

sub attached_disk ($attachment) { return $attachment->{volume_uuid} . at_snapshot($attachment->{snapshot}) }

sub attachment_url ($disk) { return "/volumes/$disk/attachments/" . escape(initiator()) }

# An attachment is never exclusive, because a live migration activates the disk on a second host.
sub attach ($api, $disk) { return $api->call(PUT => attachment_url($disk), {}) }

sub transport_setting ($scfg) { return $scfg->{'isergate-transport'} // 'auto' }

# Storages with one token share a target and its sessions. Returns whether one with another
# transport option has an active disk on the target. Neither may then move the sessions.
sub is_contested ($scfg, $target) {
    my $all = PVE::Storage::config()->{ids};
    my @others = grep { $all->{$_}{'isergate-prefix'} && transport_setting($all->{$_}) ne transport_setting($scfg) } keys %$all;
    my @links = map { files(host_file('/dev/isergate/' . storage_id($_) . '/*')) } @others;
    return any { $_ eq $target } map { targets_of($_) } map { linked_naa($_) // () } @links;
}

# Tells the gateway which transport this host is meant to use, and returns it. The choice depends on
# the portals in the first reply, so it takes a second request. Gateways up to 0.6.0 refuse it.
sub state_transport ($storeid, $scfg, $attachment) {
    my $transport = host_transport($attachment, transport_setting($scfg));
    my $api = client($storeid, $scfg, 0, $STATUS_SECONDS);
    my (undef, $error) = $api->request(PUT => attachment_url(attached_disk($attachment)), { transport => $transport });
    warn "isergate: cannot report this host's transport to the gateway: $error->{message}\n"
        if $error && ($error->{code} // '') !~ /\A(?:invalid|forbidden)\z/;
    return $transport;
}

# Reports the host's transport to the gateway, and paths on the other one to the task.
sub report_transport ($storeid, $scfg, $volname, $attachment) {
    return if is_contested($scfg, $attachment->{target});
    my $transport = state_transport($storeid, $scfg, $attachment);
    my @wrong = grep { $_->{transport} ne $transport } sessions($attachment->{target});
    warn "isergate: $volname uses $_->{transport} instead of $transport at $_->{portal}, which will be retried\n" for @wrong;
    write_file(missing_paths_marker($storeid), '') if @wrong;
    return;
}

# Returns the reasons for any missing paths. Call it under the host's lock: a list of attachments from
# before the lock could lack a disk that was activated since, whose devices would be removed.
sub connect_disk ($api, $scfg, $attachment) {
    return add_disk($attachment, [attachments($api, host => initiator())], transport_setting($scfg));
}

# Waits until a snapshot is in the bucket, from which the gateway serves it.
sub await_upload ($storeid, $scfg, $volname, $snapname) {
    my ($uploaded, $advanced, $reported) = (-1, (Isergate::Client::now()) x 2);
    for (my $pause = 0.05;; $pause = min(2 * $pause, 2)) {
        my $api = client($storeid, $scfg);
        last if $api->call(GET => snapshot_url($scfg, $volname, $snapname))->{level} eq 'object';
        my ($volume, $now) = ($api->call(GET => volume_url($scfg, $volname)), Isergate::Client::now());
        my $lsn = $volume->{watermarks}{object}{lsn};
        ($uploaded, $advanced) = ($lsn, $now) if $lsn > $uploaded;
        die "isergate: cannot read snapshot $snapname of $volname: its upload has stalled for $STALL_SECONDS s: "
            . "run 'isergate status' on the gateway\n"
            if $now - $advanced > $STALL_SECONDS;
        if ($now - $reported >= $PROGRESS_SECONDS) {
            my $left = ceil($volume->{dirty_bytes} / $MIB);
            say {*STDERR} "isergate: waiting for the upload of $volname\@$snapname: at most $left MiB left";
            $reported = $now;
        }
        Time::HiRes::sleep($pause);
    }
    return;
}

sub activate_volume ($class, $storeid, $scfg, $volname, $snapname = undef, @) {
    my $link = $class->path($scfg, $volname, $storeid, $snapname);
    my $disk = volume_name($scfg, $volname) . at_snapshot($snapname);
    await_upload($storeid, $scfg, $volname, $snapname) if $snapname;

    # Reading first moves the client off a node that hangs, before a request with a long timeout.
    my $api = client($storeid, $scfg);
    attachments($api, volume => volume_name($scfg, $volname));
    disk_locked($disk, sub {
        my $attachment = attach($api, $disk);
        locked(sub {
            my @failures = connect_disk($api, $scfg, $attachment);
            warn "isergate: $volname lacks a path, which will be retried: $_\n" for @failures;
            write_file(missing_paths_marker($storeid), '') if @failures;
            set_link($link, $attachment->{naa});
        });
        report_transport($storeid, $scfg, $volname, $attachment);
    });

    # Ownership never stops a guest: a rebuilt cluster must be able to start those of the lost one.
    $api = client($storeid, $scfg, 0);
    eval { adopt($api, $storeid, owned($storeid, $scfg, $api->call(GET => volume_url($scfg, $volname)))); 1 } or warn $@;
    return 1;
}

# Affects only this host, and refuses a disk that is open.
sub deactivate_volume ($class, $storeid, $scfg, $volname, $snapname = undef, @) {
    my $link = $class->path($scfg, $volname, $storeid, $snapname);
    my $remove = sub ($naa, @targets) {
        remove_disk($naa) or die "isergate: disk $volname is still in use on this host: see 'lsblk $link'\n";
        unlink resize_marker($naa);
        logout_if_unused($_) for @targets;
    };
    disk_locked(volume_name($scfg, $volname) . at_snapshot($snapname), sub {
        # This part needs no gateway, and covers a disk that another host has detached.
        for my $existing (links($storeid, $scfg, $volname, $snapname)) {
            my $naa = linked_naa($existing) or next;
            locked(sub { $remove->($naa, targets_of($naa)); unlink $existing });
        }

        # An interrupted activation leaves an attachment without a link.
        my ($api, $host) = (client($storeid, $scfg, $DETACH_SECONDS, $DETACH_SECONDS), initiator());
        my $attachment = first { ($_->{snapshot} // '') eq ($snapname || '') }
            attachments($api, volume => volume_name($scfg, $volname), host => $host);
        return if !$attachment;
        locked(sub { $remove->($attachment->@{qw(naa target)}) });
        client($storeid, $scfg)->if_exists(DELETE => '/volumes/' . attached_disk($attachment) . '/attachments/' . escape($host));
    });
    return 1;
}

# Proxmox leaves disks active on hosts that no longer use them, for example after a crash.
sub detach_everywhere ($class, $api, $storeid, $scfg, $volname, $snapname) {
    $class->deactivate_volume($storeid, $scfg, $volname, $snapname);
    $api->if_exists(POST => volume_url($scfg, $volname) . at_snapshot($snapname) . '/detach-all');
    return;
}

1;
