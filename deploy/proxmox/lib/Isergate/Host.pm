package Isergate::Host;

# The host's side of a disk: iSCSI sessions, one SCSI device per session, a multipath map, and a link
# to the map. The kernel holds all state but the choice of a transport, so each function can be
# repeated after an interruption. Call those that change something within "locked".

use v5.36;

use Exporter qw(import);
use Fcntl qw(LOCK_EX LOCK_NB);
use File::Basename qw(dirname);
use File::Glob qw(bsd_glob);
use File::Path qw(make_path);
use IPC::Open3 qw(open3);
use List::Util qw(any first uniq);
use Socket qw(getaddrinfo getnameinfo NI_NUMERICHOST NIx_NOSERV SOCK_DGRAM);
use Time::HiRes qw(sleep);

use Isergate::Transport qw(candidates choose_transport is_at is_new routes $ON_TRIAL);

our @EXPORT_OK = qw(
    add_disk await_map checked device disk_locked down_portals files has_default_timers host_file host_routes
    host_transport iface_of initiator linked_naa locked login logout_if_unused map_of must_run on_record paths
    portal_address rdma_ports read_file read_timers remove_disk scan_lun sessions set_link targets_of wait_for write_file
    write_record
);

# Tests put the host's files elsewhere.
our $ROOT = '';

my $NO_SUCH_OBJECT = 21;    # exit status of iscsiadm

# A login needs only small packets. RoCE does not negotiate the MTU, so only a large read shows that it
# is the same all the way. The kernel repeats a read that hangs until the logout, so dd is left behind.
my $TRIAL_SECONDS = 20;
my $TRIAL_READ = 'until [ -b "$0" ]; do sleep 0.1; done; dd if="$0" bs=256k count=1 iflag=direct >/dev/null 2>&1 & wait $!';

# These let the host leave a node that has stopped answering within seconds. A value other than
# open-iscsi's default is an administrator's. The attribute shows a connection's value in sysfs.
my $DEFAULT_TIMER = 5;
my %TIMERS = (
    'node.conn[0].timeo.noop_out_interval' => { seconds => 1, attribute => 'recv_tmo' },
    'node.conn[0].timeo.noop_out_timeout' => { seconds => 3, attribute => 'ping_tmo' },
);

# Returns the value untainted, or dies if it does not match.
sub checked ($what, $value, $pattern) {
    ($value // '') =~ /\A($pattern)\z/ or die "isergate: invalid $what '" . ($value // '') . "'\n";
    return $1;
}

sub host_file ($path) { return "$ROOT$path" }

sub files ($pattern) { return map { /\A(.*)\z/s } bsd_glob($pattern, 0) }

# Returns the content without trailing space, or '' if the file is gone.
sub read_file ($file) {
    open my $handle, '<', $file or return '';
    my $text = do { local $/ = undef; <$handle> };
    close $handle;
    return ($text // '') =~ s/\s+\z//r;
}

sub write_file ($file, $text) {
    open my $handle, '>', $file or die "isergate: cannot open $file: $!\n";
    print {$handle} $text;
    close $handle or die "isergate: cannot write $file: $!\n";
    return;
}

# Returns a command's exit status and output.
sub run (@command) {
    local %ENV = (PATH => '/usr/sbin:/usr/bin:/sbin:/bin', LC_ALL => 'C');
    my $pid = open3(my $input, my $output, undef, 'timeout', '60', @command);
    close $input;
    my $text = do { local $/ = undef; <$output> };
    waitpid $pid, 0;
    return ($? >> 8 || $?, $text =~ s/\s+\z//r);
}

# The error leaves out the arguments, which may hold a CHAP secret.
sub must_run (@command) {
    my ($status, $text) = run(@command);
    die "isergate: $command[0] failed with status $status: $text\n" if $status;
    return $text;
}

sub wait_for ($seconds, $condition) {
    for my $round (0 .. 10 * $seconds) {
        return 1 if $condition->($round);
        sleep 0.1;
    }
    return 0;
}

# Runs code under the host's lock. Unless told to wait, it does nothing while the lock is taken.
sub locked ($code, $wait = 1) { return with_lock("$ROOT/run/isergate-proxmox.lock", $code, $wait) }

# Runs code under the lock of one disk. Take it before the host's lock.
sub disk_locked ($disk, $code) {
    make_path(my $dir = "$ROOT/run/isergate-proxmox.locks");
    return with_lock("$dir/$disk", $code, 1);
}

sub with_lock ($file, $code, $wait) {
    open my $lock, '>>', $file or die "isergate: cannot open $file: $!\n";
    until (flock $lock, LOCK_EX | ($wait ? 0 : LOCK_NB)) {
        return if $!{EWOULDBLOCK};
        die "isergate: cannot lock $file: $!\n" if !$!{EINTR};
    }
    $code->();
    close $lock;
    return;
}

sub initiator () {
    my $file = "$ROOT/etc/iscsi/initiatorname.iscsi";
    read_file($file) =~ /^InitiatorName=(\S+)/m
        or die "isergate: $file has no initiator name: run 'systemctl start iscsid'\n";
    return $1;
}

# Returns the sessions to a target, or to all targets that a gateway has made for this host.
sub sessions ($target = undef) {
    my @sessions;
    for my $dir (files("$ROOT/sys/class/iscsi_session/session*")) {
        my ($name) = read_file("$dir/targetname") =~ /\A([\w.-]+\.isergate:host\.[\w.]+)\z/a or next;
        next if $target && $name ne $target;
        my $connection = $dir =~ s{iscsi_session/session(\d+)\z}{iscsi_connection/connection$1:0}r;
        my ($driver) = map { read_file($_) } files("$dir/device/../scsi_host/*/proc_name");
        push @sessions, {
            dir => $dir,
            id => $dir =~ s/.*session//r,
            connection => $connection,
            transport => ($driver // '') eq 'iscsi_iser' ? 'iser' : 'tcp',
            iface => read_file("$dir/ifacename"),
            target => $name,
            portal => lc join(':', map { read_file("$connection/persistent_$_") } qw(address port)),
            up => read_file("$dir/state") eq 'LOGGED_IN',
        };
    }
    return @sessions;
}

# Returns the SCSI devices of some sessions.
sub paths (@sessions) {
    my @paths;
    for my $session (@sessions) {
        for my $dir (files("$session->{dir}/device/target*/*:*:*:*")) {
            my ($naa) = read_file("$dir/wwid") =~ /\Anaa\.([[:xdigit:]]{32})\z/;
            my ($lun) = $dir =~ /(\d+)\z/;
            push @paths, { dir => $dir, target => $session->{target}, lun => $lun, naa => $naa // '' };
        }
    }
    return @paths;
}

sub device ($naa) { return "$ROOT/dev/disk/by-id/dm-uuid-mpath-3$naa" }

# Returns the sysfs directory of a disk's multipath map, or undef.
sub map_of ($naa) {
    return first { read_file("$_/dm/uuid") eq "mpath-3$naa" } files("$ROOT/sys/block/dm-*");
}

sub map_name ($map) { return checked('map name', read_file("$map/dm/name"), qr/\w[\w.:+-]*/a) }

sub portal_address ($portal) { return checked('portal', $portal->{address}, qr/[\w\[][\w.:\]-]*:\d+/a) }

sub iface_of ($transport) { return $transport eq 'iser' ? 'iser' : 'default' }

# Returns the beginning of a command for a node record.
sub on_record ($target, $address, $transport) { return (qw(iscsiadm -m node -T), $target, '-p', $address, '-I', iface_of($transport)) }

# Returns the timers in a portal's node record, if it has one. It asks iscsiadm, because the
# directory of the records differs between releases of Debian.
sub read_timers ($target, $address) {
    my (undef, $text) = run(qw(iscsiadm -m node -T), $target, '-p', $address);
    return { map { $text =~ /^\Q$_\E = (\d+)$/am ? ($_ => $1) : () } keys %TIMERS };
}

# Returns whether a new session would get shorter timers than this one.
sub has_default_timers ($session, $address) {
    my @default = grep { read_file("$session->{connection}/$TIMERS{$_}{attribute}") eq $DEFAULT_TIMER }
        grep { $TIMERS{$_}{seconds} != $DEFAULT_TIMER } keys %TIMERS;
    return 0 if !@default;

    # open-iscsi also uses its default if only one of the timers is 0.
    my $recorded = read_timers($session->{target}, $address);
    return any { $recorded->{$_} // 1 } @default;
}

# Replaces a portal's node record, also one for the other transport: open-iscsi keeps one file for
# both. It keeps an administrator's timers from the former record or from iscsid.conf.
sub write_record ($target, $address, $transport, $chap, $former) {
    my @node = on_record($target, $address, $transport);
    my %settings = (
        'node.startup' => 'manual',
        'node.session.scan' => 'manual',    # or a reconnect would bring removed devices back
        'node.session.initial_login_retry_max' => 1,
        'node.session.auth.authmethod' => $chap ? 'CHAP' : 'None',
    );
    my %keys = (user => 'username', secret => 'password', mutual_user => 'username_in', mutual_secret => 'password_in');
    for my $field (grep { $chap && $chap->{$_} } keys %keys) {
        ($settings{"node.session.auth.$keys{$field}"}) = $chap->{$field} =~ /\A(.*)\z/s;
    }
    must_run(@node, qw(-o new));
    my $configured = read_timers($target, $address);
    for my $name (keys %TIMERS) {
        my $ours = $TIMERS{$name}{seconds};
        $settings{$name} = (first { defined && $_ != $DEFAULT_TIMER && $_ != $ours } $former->{$name}, $configured->{$name}) // $ours;
    }
    must_run(@node, qw(-o update), map { ('-n', $_, '-v', $settings{$_}) } sort keys %settings);
    return;
}

# Logs in at one portal. Returns nothing, or the reason for the failure.
sub login ($target, $portal, $transport, $chap, $timers = undef) {
    my $address = portal_address($portal);
    return "$address: the node is offline" if !$portal->{online};
    $timers //= read_timers($target, $address);
    write_record($target, $address, $transport, $chap, $timers);
    my @node = on_record($target, $address, $transport);
    my ($status, $text) = run(@node, '--login');
    return if !$status;
    run(@node, qw(-o delete));

    # Without its record, a restarted iscsid would not manage the other transport's session properly.
    my $other = first { is_at($_, $portal) && $_->{transport} ne $transport } sessions($target);
    write_record($target, $address, $other->{transport}, $chap, $timers) if $other;
    return "$address over $transport: " . ($text =~ s/\s*\n/; /gr);
}

# Returns this host's active RDMA ports, each with its interfaces and its fabric as the gateway names it.
sub rdma_ports () {
    my @ports;
    for my $dir (grep { read_file("$_/state") =~ /\bACTIVE\z/ } files("$ROOT/sys/class/infiniband/*/ports/*")) {
        my $fabric = read_file("$dir/../../node_type") =~ /RNIC\z/ ? 'iWARP' : read_file("$dir/link_layer") eq 'InfiniBand' ? 'InfiniBand' : 'RoCE';
        push @ports, { fabric => $fabric, interfaces => [interfaces_of($dir, $fabric)] };
    }
    return @ports;
}

# The table of GIDs names no interface on InfiniBand, nor for siw on Linux 6.1, whose GID is a MAC address.
sub interfaces_of ($port, $fabric) {
    my @named = uniq grep { length } map { read_file($_) } files("$port/gid_attrs/ndevs/*");
    return @named if @named;
    my ($number) = $port =~ /(\d+)\z/;
    my @dirs = grep { read_file("$_/dev_port") eq $number - 1 } files("$port/../../device/net/*");
    if ($fabric eq 'iWARP') {
        my $mac = substr read_file("$port/gids/0") =~ tr/://dr, 0, 12;
        push @dirs, grep { $mac =~ /[^0]/ && read_file("$_/address") =~ tr/://dr eq $mac } files("$ROOT/sys/class/net/*");
    }
    return uniq map { s{.*/}{}r } @dirs;
}

# Returns an interface and those below it, such as the ports of a bond.
sub stack_of ($name) { return ($name, map { stack_of(s{.*/lower_}{}r) } files("$ROOT/sys/class/net/$name/lower_*")) }

# Returns the interface through which a portal is reached, or that has its address. It may be undef.
sub interface_to ($portal) {
    my (undef, $found) = getaddrinfo(portal_address($portal) =~ s/:\d+\z//r =~ tr/[]//dr, '', { socktype => SOCK_DGRAM });
    my (undef, $numeric) = $found ? getnameinfo($found->{addr}, NI_NUMERICHOST, NIx_NOSERV) : ();
    my ($ip) = ($numeric // '') =~ /\A([[:xdigit:].:]+)/ or return;
    my (undef, $route) = run(qw(ip -o route get), $ip);
    my ($name) = $route =~ /\Alocal / ? (run(qw(ip -o address show to), $ip))[1] =~ /\A\d+: ([^\s\/]+)/a : $route =~ / dev ([^\s\/]+)/a;
    return $name;
}

# Returns the fabrics of the active RDMA ports through which each portal's route leaves, by address.
sub reach (@portals) {
    my @ports = rdma_ports() or return {};
    my %reach;
    for my $portal (@portals) {
        my %used = map { $_ => 1 } map { stack_of($_) } interface_to($portal) // ();
        $reach{ $portal->{address} } = [map { $_->{fabric} } grep { any { $used{$_} } $_->{interfaces}->@* } @ports];
    }
    return \%reach;
}

# This file keeps the host's transport through a logout and a reboot.
sub history_file ($target) { return "$ROOT/var/lib/isergate-proxmox/" . checked('target', $target, qr/\w[\w.:-]*/a) . '.transport' }

sub remember ($target, $transport) {
    my $file = history_file($target);
    return if read_file($file) eq $transport;
    eval { make_path(dirname($file)); write_file($file, "$transport\n"); 1 } or warn $@;    # the sessions still keep the choice
    return;
}

# Returns the facts that Isergate::Transport decides by.
sub host_facts ($attachment, $setting) {
    my ($target, $portals) = $attachment->@{qw(target portals)};
    return {
        setting => $setting,
        portals => $portals,
        reach => $setting eq 'auto' ? reach(@$portals) : {},
        sessions => [sessions($target)],
        remembered => read_file(history_file($target)),
    };
}

# Returns the transport that this host is meant to use for an attachment.
sub host_transport ($attachment, $setting) { return choose_transport(host_facts($attachment, $setting)) }

sub host_routes ($attachment, $setting) { return routes(host_facts($attachment, $setting)) }

# Returns why iSER does not work at some portals, or nothing. One login is enough, but each must pass a large read.
sub trial ($target, $attachment, $lun, @portals) {
    my @lacking = grep { my $portal = $_; !any { is_at($_, $portal) } sessions($target) } @portals;
    my @failures = map { login($target, $_, 'iser', $attachment->{chap}) } @lacking;
    my @sessions = sessions($target) or return join '; ', 'no login has succeeded', @failures;
    for my $session (@sessions) {
        scan_lun($session, $lun);
        my $disk;
        wait_for($TRIAL_SECONDS, sub (@) { ($disk) = map { m{(\w+)\z}a } files("$session->{dir}/device/target*/*:*:*:$lun/block/*") });
        my ($status) = $disk ? run('timeout', $TRIAL_SECONDS, qw(bash -c), $TRIAL_READ, "/dev/$disk") : 1;
        return "a large read from $session->{portal} has failed: compare the MTUs of this host, the switches and the gateway" if $status;
    }
    return;
}

# Returns whether the host has been told about iSER since it booted, and notes that it has now.
sub was_told ($target) {
    my $file = "$ROOT/run/isergate-proxmox.$target.told";
    return 1 if -e $file;
    write_file($file, '');
    return 0;
}

# Lets a new host with the setting 'auto' choose. It leaves iSER sessions if the trial succeeds.
# Otherwise it leaves none, and the host uses TCP.
sub try_iser ($target, $attachment, $lun, $setting) {
    my $host = host_facts($attachment, $setting);
    return if $setting ne 'auto' || !is_new($host) || choose_transport($host) eq 'iser';
    my @portals = candidates($host) or return;
    remember($target, $ON_TRIAL);
    my ($failure) = trial($target, $attachment, $lun, @portals) or return remember($target, 'iser');
    warn "isergate: using TCP, because a trial of iSER has failed: $failure\n";
    was_told($target);
    return logout($target);
}

# Remembers the transport that is in use, and tells a TCP host if it could use iSER.
sub note_transport ($target, $attachment, $setting) {
    my $host = host_facts($attachment, $setting);
    my $transport = choose_transport($host);
    my $awaits_adapter = $setting eq 'auto' && $host->{remembered} eq 'iser';
    return if $awaits_adapter || !any { $_->{transport} eq $transport } $host->{sessions}->@*;
    remember($target, $transport);
    return if $transport ne 'tcp' || !candidates($host) || was_told($target);
    warn "isergate: iSER is available through this host's RDMA adapter, but the host keeps using TCP: to move it, set isergate-transport to iser\n";
    return;
}

# Logs in at each node that lacks a session. Returns the reasons for those that still do. Replacing
# a session that works is left to Isergate::Restore.
sub login_all ($target, $attachment, $setting) {
    my @failures;
    for my $route (host_routes($attachment, $setting)) {
        next if any { $_->{up} } $route->{wrong}->@*;
        my @failed = map { login($target, $_, $route->{transport}, $attachment->{chap}) } $route->{lacking}->@*;
        my $has_session = $route->{right}->@* || $route->{wrong}->@* || @failed < $route->{lacking}->@*;
        my @fallback = grep { $_->{online} } $route->{fallback}->@*;
        if (!$has_session && @fallback) {
            warn 'isergate: falling back to TCP: ' . (join('; ', @failed) || "$fallback[0]{address} offers no iSER that this host can use") . "\n";
            @failed = map { login($target, $_, 'tcp', $attachment->{chap}) } $route->{fallback}->@*;
        }
        elsif (!$has_session && !@failed) {
            @failed = map { "$_->{address}: the node is offline" } $route->{fallback}->@*;
        }
        push @failures, @failed;
    }
    return @failures;
}

sub scan_lun ($session, $lun) {
    my ($scan) = files("$session->{dir}/device/../scsi_host/*/scan");
    return write_file($scan, "- - $lun");
}

sub blacklist_error ($naa) {
    return "isergate: a blacklist in multipath's configuration hides disk $naa: find it with 'multipathd show blacklist', "
        . "add an entry of the same kind to blacklist_exceptions, and run 'multipathd reconfigure'\n";
}

# Lets multipathd map a disk, whatever its find_multipaths is.
sub register ($naa) {
    my ($status, $text) = run(qw(multipath -a), "3$naa");
    return if !$status;
    my (undef, $verbose) = run(qw(multipath -v3 -a), "3$naa");    # only this level names a blacklist
    die blacklist_error($naa) if $verbose =~ /$naa: wwid blacklisted/;
    die "isergate: multipath failed with status $status: $text\n";
}

sub logout_if_unused ($target) {
    $target = checked('target', $target, qr/\w[\w.:-]*/a);
    return paths(sessions($target)) ? () : logout($target);
}

# Ends all sessions to a target, and deletes their records.
sub logout ($target) {
    for my $action (['--logout'], [qw(-o delete)]) {
        my ($status, $text) = run(qw(iscsiadm -m node -T), $target, @$action);
        die "isergate: cannot log out of $target: $text\n" if $status && $status != $NO_SUCH_OBJECT;
    }
    return;
}

# Makes an attachment's map usable, and returns the reasons for any missing paths. $attached lists
# all attachments of this host: other devices of the target are stale, and are removed.
sub add_disk ($attachment, $attached, $transport) {
    my $target = checked('target', $attachment->{target}, qr/\w[\w.:-]*/a);
    my $naa = checked('NAA', $attachment->{naa}, qr/[0-9a-f]{32}/);
    my $lun = checked('LUN', $attachment->{lun}, qr/\d+/a);

    my %expected = map { $_->{lun} => $_->{naa} } grep { $_->{target} eq $target } @$attached, $attachment;
    my $is_current = sub ($path) { $path->{naa} eq ($expected{ $path->{lun} } // 'none') };
    for my $stale (uniq map { $_->{naa} } grep { !$is_current->($_) } paths(sessions($target))) {
        remove_disk($stale, $target) or warn "isergate: disk $stale was detached, but is still open\n";
    }

    register($naa);
    try_iser($target, $attachment, $lun, $transport);
    my @failures = login_all($target, $attachment, $transport);
    note_transport($target, $attachment, $transport);

    # A new session also becomes a path of the disks that were active before.
    my @luns = uniq $lun, map { $_->{lun} } grep { $is_current->($_) } paths(sessions($target));
    my @paths;
    for my $session (sessions($target)) {
        my %has = map { $_->{lun} => 1 } paths($session);
        scan_lun($session, $_) for grep { $session->{up} && !$has{$_} } @luns;
        my $path = first { $_->{lun} == $lun } paths($session);
        die "isergate: LUN $lun of $target is disk '$path->{naa}', not $naa: close the old disk and retry\n"
            if $path && $path->{naa} ne $naa;
        push @paths, $path if $path && $session->{up};
        push @failures, "$session->{portal}: LUN $lun is not reachable" if !$path;
    }
    die "isergate: no path to disk $naa: " . (join('; ', @failures) || "no working session for transport $transport") . "\n"
        if !@paths;

    await_map($naa, @paths);
    grow_map($naa, $attachment->{size_bytes}, @paths);
    return @failures;
}

sub await_map ($naa, @paths) {
    my $blacklisted;
    my $ready = sub ($round) {
        my @disks = map { m{(\w+)\z}a } map { files("$_->{dir}/block/*") } @paths;
        my $map = map_of($naa);
        my @missing = grep { !$map || !-e "$map/slaves/$_" } @disks;
        return 1 if @disks == @paths && !@missing && -b device($naa);

        # multipathd adds new devices by itself, but not those left by an interrupted removal.
        for my $disk ($round % 20 == 19 ? @missing : ()) {
            my (undef, $reply) = run(qw(multipathd add path), $disk);
            $blacklisted ||= $reply =~ /blacklisted/;
        }
        return 0;
    };
    return if wait_for(30, $ready);
    die blacklist_error($naa) if $blacklisted;
    die "isergate: disk $naa has no complete multipath map: check that multipathd runs\n";
}

# Returns the portals of a disk's paths that are down. multipathd cannot grow a map that has any.
sub down_portals ($naa) {
    return map { $_->{portal} } grep { !$_->{up} && any { $_->{naa} eq $naa } paths($_) } sessions();
}

sub grow_map ($naa, $bytes, @paths) {
    my $map = map_of($naa);
    my $grown = sub (@) { 512 * read_file("$map/size") >= $bytes };
    return if $grown->();
    write_file("$_->{dir}/rescan", 1) for @paths;
    my ($status, $text) = run(qw(multipathd resize map), map_name($map));
    wait_for($status ? 0 : 10, $grown)
        or die "isergate: cannot resize the map of disk $naa ($text): retry when all of its paths are up\n";
    return;
}

# Removes a disk's map and devices. Returns false, and changes nothing, if the disk is open.
sub remove_disk ($naa, $target = undef) {
    $naa = checked('NAA', $naa, qr/[0-9a-f]{32}|/);    # empty for a device that never identified itself
    my $map = map_of($naa);
    my @paths = grep { $_->{naa} eq $naa } paths(sessions($target));
    my $name = $map && map_name($map);
    my $closed = sub (@) { must_run(qw(dmsetup info -c --noheadings -o open), $name) =~ /\A\s*0\z/ };
    return 0 if $map && !wait_for(3, $closed);    # udev opens it briefly after each change

    # Unregister it first, so that multipathd does not create the map again. An interrupted
    # activation may have registered a disk that has no device.
    run(qw(multipath -w), "3$naa") if $naa;
    my $flushed = sub (@) {
        my $current = map_of($naa) or return 1;
        run(qw(multipath -f), map_name($current));
        return !map_of($naa);
    };
    wait_for(3, $flushed) or die "isergate: cannot remove the multipath map of disk $naa: see 'multipath -ll'\n";
    write_file("$_->{dir}/delete", 1) for @paths;
    return 1;
}

sub targets_of ($naa) {
    return uniq map { $_->{target} } grep { $_->{naa} eq $naa } paths(sessions());
}

# Returns the NAA that a link leads to, or undef.
sub linked_naa ($link) {
    my ($naa) = (readlink($link) // '') =~ /-3([0-9a-f]{32})\z/;
    return $naa;
}

# Points a link at a disk. Drops the links of its former names, and those of removed disks.
sub set_link ($link, $naa) {
    my $device = device(checked('NAA', $naa, qr/[0-9a-f]{32}/));
    make_path(dirname($link));
    unlink grep { $_ ne $link && (!-e $_ || readlink($_) eq $device) } files(dirname($link) . '/*');
    return if (readlink($link) // '') eq $device;
    unlink $link;
    symlink $device, $link or die "isergate: cannot create $link: $!\n";
    return;
}

1;
