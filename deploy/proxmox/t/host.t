#!/usr/bin/perl -T
# The plugin with the kernel's initiator and multipathd, against three nodes. It changes the host, so
# run it only in the guest of TestLinuxProxmox or TestLinuxRecipes. The argument after the token names a part.

use v5.36;

use Test::More;

use Isergate::Host qw(read_file write_file);
use Rig qw($PLUGIN $CONFIG add_storage api error_of export_disk import_disk killed_after);

my ($part, @arguments) = add_storage(@ARGV);
my $MIB = 1 << 20;
$CONFIG->@{qw(isergate-purge-after isergate-transport)} = (0, 'tcp');

sub alloc ($vmid, $name = undef) { return $PLUGIN->alloc_image('gw', $CONFIG, $vmid, 'raw', $name, 2048) }
sub free (@names) { $PLUGIN->free_image('gw', $CONFIG, $_) for @names; return }
sub deactivate ($name, $snapshot = undef) { return $PLUGIN->deactivate_volume('gw', $CONFIG, $name, $snapshot) }

sub activate ($name, $snapshot = undef) {
    $PLUGIN->activate_volume('gw', $CONFIG, $name, $snapshot);
    return scalar $PLUGIN->path($CONFIG, $name, 'gw', $snapshot);
}

sub volumes () { return [map { $_->{name} } api(GET => '/volumes')->@*] }

sub count ($pattern) { return scalar(() = Isergate::Host::files($pattern)) }

sub inventory () {
    return {
        sessions => count('/sys/class/iscsi_session/*'),
        records => count('/etc/iscsi/nodes/*/*') + count('/var/lib/iscsi/nodes/*/*'),
        devices => count('/sys/class/scsi_device/*'),
        maps => count('/sys/block/dm-*'),
        paths => count('/sys/block/dm-*/slaves/*'),
        links => count('/dev/isergate/gw/*'),
        registered => scalar(() = read_file('/etc/multipath/wwids') =~ m{^/3}mg),
        attachments => scalar api(GET => '/attachments')->@*,
    };
}

sub has_disks ($disks, $when, $nodes = 3) {
    my %want = map { $_ => $disks } qw(maps links registered attachments);
    @want{qw(sessions records devices paths)} = (($disks && $nodes) x 2, ($disks * $nodes) x 2);
    my $got = inventory();
    return is_deeply($got, \%want, "$disks disks $when") || diag explain $got;
}

sub uses ($driver) {
    my @drivers = map { read_file($_) } Isergate::Host::files('/sys/class/iscsi_session/*/device/../scsi_host/*/proc_name');
    my @users = map { read_file($_) } Isergate::Host::files('/sys/class/iscsi_session/*/username');
    return is("@drivers @users", join(' ', ($driver) x 3, ('isergate') x 3), "three sessions of $driver with CHAP");
}

# The first MiB, which starts with a partition table that the host must ignore.
sub pattern ($seed) {
    my $table = pack 'x446 x4 C x3 V V x48 v', 0x83, 2048, 1024, 0xaa55;
    return $table . substr join('', map { "$seed block $_\n" x 64 } 1 .. 2048), 0, $MIB - 512;
}

sub put ($device, $seed) { return write_file($device, pattern($seed)) }

sub holds ($device, $seed, $what) {
    open my $handle, '<', $device or die "$device: $!";
    read $handle, my ($data), $MIB;
    close $handle;
    return ok($data eq pattern($seed), $what);
}

# Returns each session's transport and timers, and multipath's timer.
sub timers () {
    return join ', ', sort map {
        "$_->{transport} " . join ' ', map { read_file($_) } "$_->{connection}/recv_tmo", "$_->{connection}/ping_tmo", "$_->{dir}/recovery_tmo"
    } Isergate::Host::sessions();
}

# One round of pvestatd, without the pauses between retries. Returns whether there will be another.
sub poll () {
    for (1, 2) {    # the first call may only ask for the second
        utime 0, 0, map { Isergate::Host::files("/run/isergate-proxmox.$_") } qw(gw.transport gw.missing-paths attempts/*);
        my $is_due = -e '/run/isergate-proxmox.gw.missing-paths';
        $PLUGIN->activate_storage('gw', $CONFIG);
        last if $is_due;
    }
    return -e '/run/isergate-proxmox.gw.missing-paths';
}

sub poll_until_done () {
    for (1 .. 6) { return if !poll() }
    return fail('the sessions are still outdated');
}

# Runs code while another process writes blocks to a device, and reads them back past the page cache.
sub under_load ($device, $code) {
    my $script = 'n=0; until [ -e /run/stop ]; do head -c 65536 /dev/urandom >/run/block; '
        . 'dd if=/run/block of=$0 bs=64k seek=16 oflag=direct status=none; '
        . 'dd if=$0 bs=64k skip=16 count=1 iflag=direct status=none | cmp - /run/block; n=$((n + 1)); sleep 0.2; done; echo $n';
    unlink '/run/stop';
    local %ENV = (PATH => '/usr/bin:/bin');
    open my $writer, '-|', 'bash', '-ec', $script, $device or die "bash: $!";    ## no critic (RequireBriefOpen)
    $code->();
    write_file('/run/stop', '');
    my $rounds = readline($writer) // 0;
    return ok(close($writer) && $rounds > 1, 'no I/O error in ' . (0 + $rounds) . ' rounds');
}

# Makes the host a new one.
sub forget_transport () { return unlink map { Isergate::Host::files($_) } qw(/var/lib/isergate-proxmox/* /run/isergate-proxmox.*.told) }

sub move_adapter ($interface) {
    Isergate::Host::must_run(qw(rdma link), @$_) for [qw(delete siw0)], [qw(add siw0 type siw netdev), $interface];
    return Isergate::Host::wait_for(60, sub (@) { Isergate::Host::rdma_ports() }) || die 'the adapter is not active';
}

my %parts;

$parts{'node-down'} = sub {
    local $SIG{__WARN__} = sub ($text) { note $text };
    put(activate(alloc(103)), 'degraded');
    has_disks(1, 'on two nodes', 2);
};

$parts{'node-back'} = sub {
    my ($marker) = Isergate::Host::files('/run/*.missing-paths');
    utime 0, 0, $marker or die "no marker: $!";    # skips the pause between retries
    $PLUGIN->activate_storage('gw', $CONFIG);
    has_disks(1, 'on three nodes');
    ok(!-e $marker, 'no further retry');
    holds(scalar $PLUGIN->path($CONFIG, 'vm-103-disk-0', 'gw'), 'degraded', 'data');
};

$parts{'path-down'} = sub {
    my $naa = api(GET => '/volumes/pve-vm-103-disk-0')->{naa};
    ok(Isergate::Host::wait_for(60, sub (@) { Isergate::Host::down_portals($naa) }), 'a path is down');
    like(error_of(sub { $PLUGIN->volume_resize($CONFIG, 'gw', 'vm-103-disk-0', 3 * $MIB, 1) }), qr/path is down/);
    is(api(GET => '/volumes/pve-vm-103-disk-0')->{size_bytes}, 2 * $MIB, 'the volume has not grown');
    free('vm-103-disk-0');
};

# Each transport reads what the other one wrote.
$parts{transports} = sub {
    my ($disk, $previous) = alloc(100);
    local $SIG{__WARN__} = sub ($text) { like($text, qr/iSER is available/, 'a TCP host is told') };
    for my $case ([tcp => 'iscsi_tcp'], [auto => 'iscsi_tcp'], [auto => 'iscsi_iser', 'new'], [tcp => 'iscsi_tcp']) {
        forget_transport() if $case->[2];
        local $CONFIG->{'isergate-transport'} = $case->[0];
        my $device = activate($disk);
        uses($case->[1]);
        has_disks(1, "with transport $case->[0]");
        holds($device, $previous, "data written with transport $previous") if $previous;
        put($device, $previous = $case->[0]);
        deactivate($disk);
    }
    free($disk);
    has_disks(0, 'at the end');
};

# The host has only a RoCE adapter, and the portals only iWARP.
$parts{fallback} = sub {
    local $CONFIG->{'isergate-transport'} = 'auto';
    my ($disk, @warnings) = alloc(109);
    local $SIG{__WARN__} = sub ($text) { push @warnings, $text };
    is_deeply([Isergate::Host::rdma_ports()], [{ fabric => 'RoCE', interfaces => ['eth0'] }]);
    forget_transport();
    put(activate($disk), 'direct');
    uses('iscsi_tcp');
    is_deeply(\@warnings, [], 'iSER is not tried on another fabric');
    deactivate($disk);

    # Without any node's fabrics, iSER is tried.
    no warnings qw(once redefine);
    local *PVE::Storage::Custom::IsergatePlugin::add_disk = sub ($attachment, @rest) {
        delete $_->{fabrics} for $attachment->{portals}->@*;
        return Isergate::Host::add_disk($attachment, @rest);
    };
    forget_transport();
    holds(activate($disk), 'direct', 'data after failed iSER logins');
    uses('iscsi_tcp');
    is(scalar(grep { /a trial of iSER has failed/ } @warnings), 1, 'one failed trial');
    has_disks(1, 'after the fallback');
    free($disk);
    has_disks(0, 'at the end');
};

# The first disk of a new host, whose adapter is on another network. It stays active for the caller's checks.
$parts{'other-network'} = sub {
    local $CONFIG->{'isergate-transport'} = 'auto';
    my ($run, @logins, @warnings) = \&Isergate::Host::run;
    local $SIG{__WARN__} = sub ($text) { push @warnings, $text };
    move_adapter('lo');
    forget_transport();
    no warnings 'redefine';
    local *Isergate::Host::run = sub (@args) {
        my @result = $run->(@args);
        push @logins, "$args[-2] $result[0]" if $args[-1] eq '--login';
        return @result;
    };
    put(activate(alloc(114)), 'first');
    is_deeply([\@logins, \@warnings], [[('default 0') x 3], []], 'three TCP logins, and no warning');
    ok(!poll(), 'nothing is retried');
};

# iSER logins work, but large reads hang.
$parts{'narrow-link'} = sub {
    local $CONFIG->{'isergate-transport'} = 'auto';
    my ($disk, $warnings) = (alloc(115), '');
    local $SIG{__WARN__} = sub ($text) { $warnings .= $text };
    put(my $device = activate($disk), 'narrow');
    like($warnings, qr/\A.*a large read from .* has failed.*\n\z/, 'one warning');
    uses('iscsi_tcp');
    has_disks(1, 'after the trial');
    holds($device, 'narrow', 'data');
    free($disk);
    has_disks(0, 'at the end');
};

# An iSER host starts with its adapter on the wrong network, and returns to iSER when that is corrected.
$parts{recovery} = sub {
    local $CONFIG->{'isergate-transport'} = 'auto';
    free('vm-114-disk-0');
    my ($disk, $other) = (alloc(111), alloc(111));
    move_adapter('eth0');
    forget_transport();
    activate($disk);
    deactivate($disk);
    move_adapter('lo');
    put(my $device = activate($disk), 'kept');
    activate($other);
    is(timers(), join(', ', ('tcp 1 3 1') x 3), 'TCP with our timers');
    under_load($device, sub {
        ok(!poll(), 'iSER is not tried');
        move_adapter('eth0');
        poll_until_done();
    });
    is(timers(), join(', ', ('iser 1 3 1') x 3), 'iSER with our timers');
    uses('iscsi_iser');
    has_disks(2, 'after the recovery');
    free($other);

    # Another storage that shares the sessions keeps them on its transport.
    $CONFIG->{'isergate-transport'} = 'tcp';
    {
        local $PVE::Storage::Plugin::STORAGES{fast} = { %$CONFIG, 'isergate-prefix' => 'pve-fast-', 'isergate-transport' => 'iser' };
        Isergate::Host::set_link('/dev/isergate/fast/disk', Isergate::Host::linked_naa($device));
        poll();
        uses('iscsi_iser');
        unlink '/dev/isergate/fast/disk', '/run/isergate-proxmox.gw.transport';
    }
    under_load($device, \&poll_until_done);
    uses('iscsi_tcp');
    has_disks(1, 'after a change of the option');
    holds($device, 'kept', 'data');
    free($disk);
    has_disks(0, 'at the end');
};

# An earlier release has logged in with open-iscsi's timers, and an administrator has changed one record.
$parts{timers} = sub {
    my ($disk, $run) = (alloc(112), \&Isergate::Host::run);
    my $device = do {
        no warnings 'redefine';
        local *Isergate::Host::run = sub (@args) { $run->(map { $_ > 1 && $args[ $_ - 2 ] =~ /noop_out/ ? 5 : $args[$_] } keys @args) };
        activate($disk);
    };
    is(timers(), join(', ', ('tcp 5 5 1') x 3), 'the default timers');
    my ($session) = Isergate::Host::sessions();
    Isergate::Host::must_run(qw(iscsiadm -m session -r), $session->{id}, qw(-o update -n node.conn[0].timeo.noop_out_timeout -v 9));
    unlink '/run/isergate-proxmox.gw.transport';
    {
        my ($path) = map { s{.*/}{/dev/}r } Isergate::Host::files('/sys/block/dm-*/slaves/*');
        my $register = sub ($key) { Isergate::Host::must_run(qw(sg_persist --out --register-ignore), "--param-sark=$key", $path) };
        my $warnings;
        local $SIG{__WARN__} = sub ($text) { $warnings .= $text };
        $register->('abc');
        poll();
        like($warnings, qr/persistent reservations/, 'a registered key keeps the sessions');
        is(timers(), join(', ', ('tcp 5 5 1') x 3), 'they have not changed');
        $register->(0);
    }
    under_load($device, \&poll_until_done);
    is(timers(), 'tcp 1 3 1, tcp 1 3 1, tcp 1 9 1', 'our timers, and that of the administrator');
    has_disks(1, 'after the replacement');
    free($disk);
    has_disks(0, 'at the end');
};

$parts{blacklists} = sub {
    my $disk = alloc(113);
    my $blacklist = sub ($entry) {
        write_file('/etc/multipath.conf', "blacklist {\n$entry\n}\n");
        Isergate::Host::must_run(qw(multipathd reconfigure));
        Isergate::Host::wait_for(60, sub (@) { (Isergate::Host::run(qw(multipathd show daemon)))[1] =~ /idle|running/ });
    };
    $blacklist->('wwid ".*"');
    activate($disk);
    has_disks(1, 'with all WWIDs on the blacklist');
    deactivate($disk);
    like(error_of(sub { Isergate::Host::register('5' x 32) }), qr/a blacklist .* hides disk/, 'a disk without an exception');
    $blacklist->('devnode "^sd"');
    like(error_of(sub { activate($disk) }), qr/a blacklist .* hides disk/, 'another kind of blacklist');
    $blacklist->('');
    unlink '/etc/multipath.conf';
    free($disk);
    has_disks(0, 'at the end');
};

$parts{streams} = sub {
    my $stream = pack 'Q</a*', pattern('head') . "\0" x (6 * $MIB) . pattern('tail');
    my $disk = import_disk('vm-110-disk-0', $stream) =~ s/^gw://r;
    has_disks(0, 'after an import');
    $PLUGIN->volume_snapshot($CONFIG, 'gw', $disk, 's');
    ok(export_disk($disk, 's') eq $stream, 'export of a snapshot');
    my $used = ($PLUGIN->volume_size_info($CONFIG, 'gw', $disk))[2];
    ok($used > 0 && $used < 5 * $MIB, "the disk uses $used bytes");
    like(error_of(sub { import_disk($disk, substr($stream, 0, $MIB), 1) }), qr/ends after/);
    has_disks(0, 'after an export and a failed import');
    free($disk);
    is_deeply(volumes(), [], 'no volume is left');
};

$parts{operations} = sub {
    my $disk = alloc(101);
    put(my $device = activate($disk), 'first');
    $PLUGIN->volume_snapshot($CONFIG, 'gw', $disk, 's');
    put($device, 'second');
    holds(activate($disk, 's'), 'first', 'snapshot');
    my $clone = $PLUGIN->clone_image($CONFIG, 'gw', $disk, 102);
    holds(activate($clone), 'second', 'clone of an active disk');
    has_disks(3, 'with a snapshot and a clone');

    open my $open, '<', $device or die "$device: $!";
    $PLUGIN->volume_resize($CONFIG, 'gw', $disk, 3 * $MIB, 1);
    is(sysseek($open, 0, 2), 3 * $MIB, 'an open disk grows');
    like(error_of(sub { deactivate($disk) }), qr/still in use/, 'an open disk stays');
    close $open;
    $PLUGIN->volume_snapshot_rollback($CONFIG, 'gw', $disk, 's');
    $PLUGIN->volume_snapshot_delete($CONFIG, 'gw', $disk, 's');
    my $template = $PLUGIN->create_base('gw', $CONFIG, $disk);
    my $linked = $PLUGIN->clone_image($CONFIG, 'gw', $template, 103);
    free($template);

    # Another host takes the clone away, which leaves stale devices here.
    api(POST => "/volumes/pve-$clone/detach-all");
    holds(activate($linked), 'first', 'linked clone of a disk that was rolled back');
    has_disks(1, 'after a forced detach');
    free($clone, $linked);
    has_disks(0, 'at the end');
    is_deeply(volumes(), [], 'no volume is left');
};

# Each call is killed after its first step, then after its second, and so on, and is then repeated.
# These include the first login and the last logout.
$parts{'killed-activation'} = sub {
    my $disk = alloc(104);
    put(activate($disk), 'kept');
    deactivate($disk);
    for (my ($steps, $killed) = (1, 1); $killed; $steps++) {
        $killed = killed_after($steps, sub { activate($disk) });
        holds(activate($disk), 'kept', "activation killed after step $steps");
        has_disks(1, 'after the repetition');
        $killed |= killed_after($steps, sub { deactivate($disk) });
        deactivate($disk);
        has_disks(0, "after a deactivation killed after step $steps");
    }
    free($disk);
};

# Proxmox cleans up after a failed start by deactivating the disk.
$parts{'abandoned-activation'} = sub {
    my $disk = alloc(106);
    for (my ($steps, $killed) = (1, 1); $killed; $steps++) {
        $killed = killed_after($steps, sub { activate($disk) });
        deactivate($disk);
        has_disks(0, "after an activation abandoned after step $steps");
    }
    free($disk);
};

# The other calls that change devices. Rollback, renaming and templates deactivate as deletion does.
$parts{'killed-changes'} = sub {
    my $resident = alloc(107);
    my $size = 2 * $MIB;
    activate($resident);
    for (my ($steps, $killed) = (1, 1); $killed; $steps++) {
        $size += $MIB;
        my $resize = sub { $PLUGIN->volume_resize($CONFIG, 'gw', $resident, $size, 1) };
        $killed = killed_after($steps, $resize);
        $resize->();
        is(512 * read_file('/sys/block/dm-0/size'), $size, "resize killed after step $steps");

        activate(my $disk = alloc(108));
        $killed |= killed_after($steps, sub { free($disk) });
        free($disk);
        has_disks(1, "after a deletion killed after step $steps");
        is_deeply(volumes(), ["pve-$resident"], 'no volume is left');
    }
    free($resident);
    has_disks(0, 'at the end');
};

# One disk stays active, as on a busy host. Each round reads what the previous one wrote. The
# host uses only some nodes, because each path is slow to set up under emulation.
$parts{cycles} = sub ($rounds, $nodes) {
    my $add_disk = \&Isergate::Host::add_disk;
    no warnings qw(once redefine);
    local *PVE::Storage::Custom::IsergatePlugin::add_disk = sub ($attachment, @rest) {
        splice $attachment->{portals}->@*, $nodes;
        return $add_disk->($attachment, @rest);
    };
    my ($resident, $disk) = (alloc(105), alloc(105));
    put(activate($resident), 'resident');
    for my $round (1 .. $rounds) {
        open my $handle, '+<', activate($disk) or die "open: $!";
        sysread $handle, my ($last), 4;
        is(unpack('N', $last), $round - 1, "round $round");
        sysseek $handle, 0, 0;
        syswrite $handle, pack 'N', $round;
        close $handle;
        deactivate($disk);
    }
    has_disks(1, "after $rounds cycles", $nodes);
    holds(activate($resident), 'resident', 'the other disk');
    free($resident, $disk);
    has_disks(0, 'at the end');
    is_deeply(volumes(), [], 'no volume is left');
};

$parts{'history-disk'} = sub {
    $CONFIG->{'isergate-history'} = 3600;
    is(alloc(100), 'vm-100-disk-0', 'a disk with history');
};

# The plugin's share of "qm start", "qm shutdown" and "qm disk rescan", for TestLinuxRecipes.
$parts{qm} = sub ($command, @rest) {
    my @disks = map { $_->{volid} } $PLUGIN->list_images('gw', $CONFIG, $rest[-1])->@*;
    ok(@disks, "the guest has @disks");
    for my $name (map { s/\Agw://r } @disks) {
        activate($name) if $command eq 'start';
        deactivate($name) if $command eq 'shutdown';
    }
};

$parts{$part}->(@arguments);
done_testing();
