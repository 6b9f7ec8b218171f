#!/usr/bin/perl -T
# The plugin against a gateway, on a host without an initiator. host.t covers the devices.

use v5.36;

use File::Path qw(make_path);
use File::Temp qw(tempdir);
use IO::Socket::INET;
use Test::More;

use Rig qw($PLUGIN $CONFIG add_storage api error_of export_disk import_disk killed_after);
use Scalar::Util qw(tainted);

ok(${^TAINT}, 'taint checks are on, as in the daemons of Proxmox');
local $SIG{__WARN__} = sub ($text) { fail("warning: $text") };

my ($MIB, $HERE, $THERE) = (1 << 20, 'iqn.1993-08.org.debian:01:here', 'iqn.1993-08.org.debian:01:there');

# Tests run as any user, so nothing may reach the real initiator.
($Isergate::Host::ROOT) = tempdir(CLEANUP => 1) =~ /(.*)/;
make_path(map { "$Isergate::Host::ROOT/$_" } qw(run etc/iscsi));
Isergate::Host::write_file("$Isergate::Host::ROOT/etc/iscsi/initiatorname.iscsi", "## comment\nInitiatorName=$HERE\n");
{
    no warnings qw(once redefine);
    *Isergate::Host::run = sub (@) { return (0, '') };
    *PVE::Storage::Custom::IsergatePlugin::add_disk = sub (@) { return };
}
add_storage(@ARGV);

sub names () { return [map { $_->{name} =~ s/^pve-//r } api(GET => '/volumes')->@*] }
sub volume ($name) { return api(GET => "/volumes/pve-$name") }
sub snapshots ($name) { return [map { $_->{name} } grep { !$_->{deleted} } api(GET => "/volumes/pve-$name/snapshots")->@*] }
sub hosts () { return [map { $_->{host} } api(GET => '/attachments')->@*] }
sub attach_there ($disk) { return api(PUT => "/volumes/pve-$disk/attachments/$THERE", {}) }
sub alloc ($vmid, $name = undef, $kib = 1024, %more) { return $PLUGIN->alloc_image('gw', { %$CONFIG, %more }, $vmid, 'raw', $name, $kib) }
sub free (@names) { $PLUGIN->free_image('gw', $CONFIG, $_, 0, 'raw') for @names; return }

subtest 'registration' => sub {
    for my $case ([10, 10], [12, 12], [15, 15], [16, 15]) {
        local $PVE::Storage::Plugin::APIVER = $case->[0];
        is($PLUGIN->api, $case->[1], "host with API $case->[0]");
    }
    is_deeply([grep { !/^isergate-/ || !$PLUGIN->options->{$_} } keys $PLUGIN->properties->%*], [], 'properties cannot collide');
    is($CONFIG->{shared}, 1, 'shared by default');
    like(error_of(sub { $PLUGIN->on_add_hook('new', {}) }), qr/--password/, 'a token is required');
    my $foreign = { %$CONFIG, 'isergate-prefix' => 'other-' };
    like(error_of(sub { $PLUGIN->on_add_hook('new', $foreign, password => $ARGV[2]) }), qr/scope/, 'wrong prefix');
    like(error_of(sub { $PLUGIN->status('new', $CONFIG) }), qr/has no API token/, 'a refused storage keeps no token');
    $PLUGIN->on_update_hook('new', {}, password => 'wrong-token-0123456789');
    like(error_of(sub { $PLUGIN->status('new', $CONFIG) }), qr/token/, 'wrong token');
    $PLUGIN->on_update_hook('new', {}, password => "$ARGV[2]\n");
    $PLUGIN->on_update_hook('new', { disable => 1 });
    is(($PLUGIN->status('new', $CONFIG))[3], 1, 'replaced token');
    $PLUGIN->on_delete_hook('new', $CONFIG);
    like(error_of(sub { $PLUGIN->status('new', $CONFIG) }), qr/has no API token/, 'removed token');
};

subtest 'names' => sub {
    is_deeply([$PLUGIN->parse_volname('base-7-disk-0')], ['images', 'base-7-disk-0', 7, undef, undef, 1, 'raw']);
    is(($PLUGIN->parse_volname($_))[2], 100, $_) for qw(vm-100-cloudinit vm-100-state-Before_1 vm-100-fleece-0);
    like(error_of(sub { $PLUGIN->parse_volname($_) }), qr/invalid disk name/) for 'vm-1-', "vm-1-a\n", 'vm-1-a/../b', 'vm-1-a@b', 'iso/x';
    like(error_of(sub { alloc(1, 'vm-2-disk-0') }), qr/must begin with vm-1-/);
    like(error_of(sub { alloc(1, 'vm-1-' . 'x' x 56) }), qr/at most 64/);
    like(error_of(sub { $PLUGIN->alloc_image('gw', $CONFIG, 1, 'qcow2', undef, 1024) }), qr/use raw/);
    like(error_of(sub { alloc(1, undef, 2 << 20) }), qr/quota/);
    is_deeply(names(), [], 'refused calls create nothing');

    my @path = $PLUGIN->path($CONFIG, $ARGV[2] =~ s/.*/vm-1-cloudinit/r, 'gw', 's');
    is_deeply(\@path, ["$Isergate::Host::ROOT/dev/isergate/gw/vm-1-cloudinit\@s", 1, 'images'], 'path of a future disk');
    ok(!tainted($path[0]));
};

subtest 'allocation' => sub {
    my %options = (ack => 'object', 'on-unmet' => 'error', 'recovery-point' => '30', encrypt => 1, 'max-iops' => '500', 'max-bandwidth' => '9');
    is(alloc(100, undef, 528), 'vm-100-disk-0');
    is(alloc(100, undef, 1025, map { ("isergate-$_" => $options{$_}) } keys %options), 'vm-100-disk-1');
    is(alloc(1000, 'vm-1000-cloudinit'), 'vm-1000-cloudinit');
    like(error_of(sub { alloc(1000, 'vm-1000-cloudinit') }), qr/already exists/, 'an old disk never passes for an empty one');

    my $volume = volume('vm-100-disk-1');
    is_deeply($volume->{policy}, { ack => 'object', flush => 'object', on_unmet => 'error', recovery_point_seconds => 30 });
    is_deeply([$volume->{limits}->@{qw(max_iops max_bytes_per_second)}], [500, 9 * $MIB]);
    ok($volume->{encoding}{encrypted} && !volume('vm-100-disk-0')->{encoding}{encrypted}, 'encryption');

    my $images = $PLUGIN->list_images('gw', $CONFIG, 100);
    is_deeply([map { "@$_{qw(volid vmid format size)}" } @$images], ["gw:vm-100-disk-0 100 raw $MIB", 'gw:vm-100-disk-1 100 raw 1049600']);
    is(scalar $PLUGIN->list_images('gw', $CONFIG, undef, ['gw:vm-1000-cloudinit'])->@*, 1);
    my @status = $PLUGIN->status('gw', $CONFIG);
    is_deeply([@status[0, 1, 3]], [1024 * $MIB, 1021 * $MIB - 1024, 1], 'the quota is the capacity');
    my $size = $PLUGIN->volume_size_info($CONFIG, 'gw', 'vm-100-disk-1');
    is($size, 1049600);
    ok(!grep({ tainted($_) } $size, @status, map { values %$_ } @$images), 'nothing is tainted');

    like(error_of(sub { $PLUGIN->volume_resize($CONFIG, 'gw', 'vm-100-disk-1', $MIB) }), qr/cannot shrink/);
    like(error_of(sub { $PLUGIN->volume_resize($CONFIG, 'gw', 'vm-100-disk-1', 2 * $MIB, 0, 's') }), qr/snapshot/);

    free('vm-100-disk-0', 'vm-100-disk-1');
    $PLUGIN->free_image('gw', { %$CONFIG, 'isergate-purge-after' => 0 }, 'vm-1000-cloudinit');
    is_deeply([map { $_->{trash}{name} } api(GET => '/volumes?deleted=include')->@*], [qw(pve-vm-100-disk-0 pve-vm-100-disk-1)], 'trash');
};

subtest 'templates, clones and snapshots' => sub {
    my $has = sub ($feature, $name, @more) { $PLUGIN->volume_has_feature($CONFIG, $feature, 'gw', $name, @more) };
    ok($has->($_, 'vm-1-a'), $_) for qw(snapshot clone template copy rename sparseinit);
    ok($has->('clone', 'base-1-a') && $has->('copy', 'vm-1-a', 's') && $has->('clone', 'vm-1-a', 's', 1));
    ok(!$has->('replicate', 'vm-1-a') && !$has->('clone', 'vm-1-a', undef, 1) && !$has->('rename', 'base-1-a'));

    is($PLUGIN->create_base('gw', $CONFIG, alloc(200)), 'base-200-disk-0');
    is(alloc(200), 'vm-200-disk-1', 'a number is not shared with a template');
    is($PLUGIN->clone_image($CONFIG, 'gw', 'base-200-disk-0', 201), 'vm-201-disk-0');
    is(volume('vm-201-disk-0')->{origin}{snapshot}, 'pve:base');
    free('base-200-disk-0');

    $PLUGIN->volume_snapshot($CONFIG, 'gw', 'vm-201-disk-0', 'one');
    like(error_of(sub { $PLUGIN->volume_snapshot($CONFIG, 'gw', 'vm-201-disk-0', 'one') }), qr/already exists/);
    is($PLUGIN->clone_image($CONFIG, 'gw', 'vm-201-disk-0', 202, 'one'), 'vm-202-disk-0');
    is($PLUGIN->clone_image($CONFIG, 'gw', 'vm-201-disk-0', 202), 'vm-202-disk-1');
    $PLUGIN->volume_snapshot_delete($CONFIG, 'gw', 'vm-201-disk-0', 'one');
    $PLUGIN->volume_snapshot($CONFIG, 'gw', 'vm-201-disk-0', 'one');
    is_deeply(snapshots('vm-201-disk-0'), ['one'], 'the name of a cloned snapshot can be reused');

    attach_there('vm-201-disk-0');
    for my $method (qw(volume_rollback_is_possible volume_snapshot_rollback)) {
        like(error_of(sub { $PLUGIN->$method($CONFIG, 'gw', 'vm-201-disk-0', 'none') }), qr/snapshot/, $method);
    }
    is_deeply(hosts(), [$THERE], 'a refused rollback detaches nothing');
    like(error_of(sub { $PLUGIN->rename_volume($CONFIG, 'gw', 'vm-201-disk-0', 202, 'vm-202-disk-0') }), qr/already exists/);
    is($PLUGIN->rename_volume($CONFIG, 'gw', 'vm-201-disk-0', 202), 'gw:vm-202-disk-2');
    free(names()->@*);
};

subtest 'live migration' => sub {
    my $name = alloc(300);
    my $naa = attach_there($name)->{naa};
    $PLUGIN->activate_volume('gw', $CONFIG, $name, undef, {}, { hint => 1 });
    like(readlink $PLUGIN->path($CONFIG, $name, 'gw'), qr/dm-uuid-mpath-3$naa\z/);
    is_deeply(hosts(), [$HERE, $THERE]);
    $PLUGIN->deactivate_volume('gw', $CONFIG, $name);
    is_deeply(hosts(), [$THERE], 'a failed migration leaves the source attached');
    free($name);
};

# Runs code while $hook sees each request before it is sent, and returns a function to edit the reply.
sub intercept ($hook, $code) {
    my $request = \&Isergate::Client::request;
    no warnings 'redefine';
    local *Isergate::Client::request = sub ($client, $method, $path, $body) {
        my $edit = $hook->("$method $path", $body);
        my @result = $request->($client, $method, $path, $body);
        $edit->($result[0]) if ref $edit;
        return @result;
    };
    return $code->();
}

sub in_trash ($vmid) { return [sort map { $_->{trash}{name} =~ /^pve-vm-$vmid-(.*)/ } api(GET => '/volumes?deleted=only')->@*] }

subtest 'labels, history, pinning and temporary disks' => sub {
    local $CONFIG->@{qw(isergate-labels isergate-history isergate-cache)} = ('tier=gold, note=a=b', '3600', 'pinned');
    my $settings = sub ($v) { [$v->{labels}->@{qw(tier note)}, $v->{history}{seconds}, $v->{cache}{mode}] };
    my $name = alloc(800);
    my $clone = $PLUGIN->clone_image($CONFIG, 'gw', $name, 800);
    is_deeply($settings->(volume($_)), ['gold', 'a=b', 3600, 'pinned'], $_) for $name, $clone;
    is_deeply($settings->(volume(alloc(800, "vm-800-$_"))), [undef, undef, undef, 'auto'], $_) for qw(fleece-0 fleece-1 state-s state-db);
    like(error_of(sub { $PLUGIN->on_update_hook('gw', { 'isergate-labels' => $_ }) }), qr/invalid label/, $_)
        for 'gold', '=a', 'a b=c', 'pve.temporary=true';

    $PLUGIN->rename_volume($CONFIG, 'gw', $clone, 800, 'vm-800-state-renamed');
    $PLUGIN->rename_volume($CONFIG, 'gw', 'vm-800-fleece-1', 800, 'vm-800-kept');
    $PLUGIN->volume_snapshot($CONFIG, 'gw', 'vm-800-state-db', 's');
    free(names()->@*);
    is_deeply(in_trash(800), [qw(disk-0 kept state-db state-renamed)], 'only the temporary disks are purged');
};

subtest 'a purge during a bucket outage' => sub {
    my ($name, $request, @delays) = (alloc(805, 'vm-805-fleece-0'), \&Isergate::Client::request);
    no warnings 'redefine';
    local *Isergate::Client::request = sub ($client, $method, $path, $body) {
        return (undef, { reason => 'unavailable', message => 'store unavailable' }) if $body && $body->{purge};
        if ($body && $body->{purge_after_seconds}) {
            push @delays, $body->{purge_after_seconds};
            $body = { purge => JSON::true };    # so that no purge runs during the next tests
        }
        return $request->($client, $method, $path, $body);
    };
    free($name);
    is_deeply([names(), \@delays], [[], [1]], 'it is left to the gateway');
};

subtest 'usage' => sub {
    my ($name, $listings) = alloc(810, undef, 4096);
    my $hook = sub ($request, @) {
        $listings++ if $request eq 'GET /volumes';
        return sub ($reply) { $_->@{qw(object_bytes dirty_bytes)} = ($MIB, 512) for ref $reply eq 'ARRAY' ? @$reply : $reply };
    };
    utime 0, 0, "$Isergate::Host::ROOT/run/isergate-proxmox.gw.usage";
    intercept($hook, sub {
        is_deeply([$PLUGIN->status('gw', $CONFIG)], [1024 * $MIB, 1020 * $MIB, $MIB + 512, 1]) for 1, 2;
        is($listings, 1, 'a repeated status lists no volumes');
        is($PLUGIN->list_images('gw', $CONFIG)->[0]{used}, $MIB + 512);
        is(($PLUGIN->volume_size_info($CONFIG, 'gw', $name))[2], $MIB + 512);
    });
    free($name);
};

subtest 'resizing' => sub {
    my $name = alloc(820);
    my $size = sub ($disk) { $PLUGIN->volume_size_info($CONFIG, 'gw', $disk) / $MIB };
    my $grow = sub { $PLUGIN->volume_resize($CONFIG, 'gw', $name, ($size->($name) + 1) * $MIB, 1) };
    my $fail = sub {
        no warnings qw(once redefine);
        local *PVE::Storage::Custom::IsergatePlugin::add_disk = sub (@) { die "path lost\n" };
        is(error_of($grow), "path lost\n");
    };
    $PLUGIN->activate_volume('gw', $CONFIG, $name);
    $fail->() for 1, 2;
    $PLUGIN->activate_volume('gw', $CONFIG, $name);
    is($size->($name), 1, 'Proxmox sees that the resize has failed');
    $grow->();
    is($size->($name), 2, 'a repeated increment counts once');
    $fail->();
    $PLUGIN->deactivate_volume('gw', $CONFIG, $name);
    is($size->($name), 3, 'a stopped guest gets the new size');

    $name = $PLUGIN->create_base('gw', $CONFIG, $name);
    $grow->();
    is($size->($PLUGIN->clone_image($CONFIG, 'gw', $name, 821)), 4, 'a linked clone has the size of its template');
    free(names()->@*);
};

# Time is simulated: each pause takes a minute.
subtest 'a backup behind an upload backlog' => sub {
    my ($name, $minutes, $stalled, %locked) = (alloc(830), 0, 0);
    $PLUGIN->volume_snapshot($CONFIG, 'gw', $name, 'vzdump');
    api(POST => "/volumes/pve-$name/snapshots/vzdump/wait");
    no warnings qw(once redefine);
    local *Isergate::Client::now = sub () { 60 * $minutes };
    local *Time::HiRes::sleep = sub : prototype(;@) { $minutes++ };
    my $hook = sub ($request, @) {
        my $free;
        Isergate::Host::locked(sub { $free = 1 }, 0);
        $locked{$request} = $minutes if !$free;
        return sub ($snapshot) { $snapshot->{level} = 'local' if $stalled || $minutes < 10 } if $request =~ m{/snapshots/};
        return sub ($volume) { $volume->{watermarks}{object}{lsn} = $stalled || $minutes } if $request eq "GET /volumes/pve-$name";
        return;
    };
    my $run = sub ($method) { error_of(sub { intercept($hook, sub { $PLUGIN->$method('gw', $CONFIG, $name, 'vzdump') }) }) };
    open my $log, '>', \my $progress or die $!;
    local *STDERR = $log;
    is($run->($_), 'no error', $_) for qw(activate_volume deactivate_volume);
    is_deeply(\%locked, { "GET /attachments?host=$HERE" => 10 }, 'the host is locked for one request, after the upload');
    like($progress, qr/MiB left/);
    $stalled = 1;
    like($run->('activate_volume'), qr/upload has stalled/);
    close $log;
    free($name);
};

subtest 'export and import' => sub {
    make_path("$Isergate::Host::ROOT/dev/disk/by-id");
    no warnings qw(once redefine);
    local *PVE::Storage::Custom::IsergatePlugin::add_disk = sub ($attachment, @) {
        my ($naa, $size) = "@$attachment{qw(naa size_bytes)}" =~ /(\w+) (\d+)/;
        my $file = Isergate::Host::device($naa);
        Isergate::Host::write_file($file, "\0" x $size) if !-e $file;
        return;
    };
    is_deeply([$PLUGIN->volume_export_formats($CONFIG, 'gw', 'vm-1-a', 's', undef, 0)], ['raw+size']);
    is_deeply([$PLUGIN->volume_import_formats($CONFIG, 'gw', 'vm-1-a', 's', @$_)], []) for ['base', 0], [undef, 1];
    like(error_of(sub { $PLUGIN->volume_export($CONFIG, 'gw', undef, 'vm-1-a', 'zfs') }), qr/use the format raw\+size/);

    my $stream = pack 'Q</a*', 'a' . "\0" x $MIB . 'z' x 1023;
    is(import_disk('vm-840-disk-0', $stream), 'gw:vm-840-disk-0');
    like(error_of(sub { import_disk('vm-840-disk-0', $stream) }), qr/already exists/);
    is(import_disk('vm-840-disk-0', pack('Q</a*', 'odd'), 1), 'gw:vm-840-disk-1');
    ok(export_disk('vm-840-disk-0') eq $stream, 'round trip');
    ok(export_disk('vm-840-disk-1') eq pack("Q< a$MIB", $MIB, 'odd'), 'a small disk is padded');
    is(import_disk('base-840-disk-2', $stream), 'gw:base-840-disk-2');
    is_deeply(snapshots('base-840-disk-2'), ['pve:base'], 'an imported template can be cloned');

    my $before = names();
    srand 1;
    for my $bad (substr($stream, 0, -1), "${stream}x", map { pack 'C*', map { rand 256 } 1 .. $_ } 0 .. 16) {
        like(error_of(sub { import_disk('vm-840-disk-0', $bad, 1) }), qr/\Aisergate: .*(?:export|size)/, 'invalid stream');
    }
    is_deeply([names(), hosts(), in_trash(840)], [$before, [], []], 'nothing is left behind');
    $PLUGIN->activate_volume('gw', $CONFIG, 'vm-840-disk-0');
    export_disk('vm-840-disk-0');
    is_deeply(hosts(), [$HERE], 'an active disk stays active');
    free(@$before);
};

# A made-up sysfs, in which the portal's route leaves through vmbr0, a bridge on eth1.
subtest 'fabrics' => sub {
    my $class = "$Isergate::Host::ROOT/sys/class";
    make_path((my $device = "$class/infiniband/a") . '/ports/1/gid_attrs/ndevs', "$class/net/vmbr0/lower_eth1", "$class/net/eth1");
    make_path("$device/ports/1/gids", "$device/device/net/eth1");
    my $run = \&Isergate::Host::run;
    no warnings qw(once redefine);
    local *Isergate::Host::run = sub (@words) { "@words" eq 'ip -o route get 192.0.2.1' ? (0, '192.0.2.1 dev vmbr0 src 192.0.2.9') : $run->(@words) };
    my %usual = (
        node_type => '1: CA', 'ports/1/link_layer' => 'Ethernet', 'ports/1/state' => '4: ACTIVE', 'ports/1/gid_attrs/ndevs/0' => '',
        'ports/1/gids/0' => '0200:5e00:5301:0000', 'device/net/eth1/dev_port' => 1, '../../net/eth1/address' => '02:00:5e:00:53:02',
    );
    my %named = ('ports/1/gid_attrs/ndevs/0' => 'eth1');
    for my $case (
        ['RoCE', %named],
        ['', 'ports/1/gid_attrs/ndevs/0' => 'eth2'],
        ['', %named, 'ports/1/state' => '1: DOWN'],
        ['InfiniBand', 'ports/1/link_layer' => 'InfiniBand', 'device/net/eth1/dev_port' => 0],
        ['', 'ports/1/link_layer' => 'InfiniBand'],
        ['iWARP', node_type => '4: RNIC', '../../net/eth1/address' => '02:00:5e:00:53:01'],
        ['', node_type => '4: RNIC'],
    ) {
        my ($want, %files) = ($case->[0], %usual, @$case[1 .. $#$case]);
        Isergate::Host::write_file("$device/$_", $files{$_}) for keys %files;
        is(join(' ', map { @$_ } values Isergate::Host::reach({ address => '192.0.2.1:3260' })->%*), $want, "@$case");
    }
};

subtest 'routes' => sub {
    my $portal = sub ($address, $transports, $fabrics = ['RoCE']) {
        return { node => substr($address, 0, 1), address => $address, transports => [split ' ', $transports], fabrics => $fabrics };
    };
    my %reach = map { $_ => ['RoCE'] } qw(a a1 a2 b);
    my $ports = [$portal->('a1', 'iser'), $portal->('a2', 'tcp')];

    # Each node's transport, and its portals that lack a session, are for a fallback, and have a wrong session.
    for my $case (
        ['only iSER portals', 'auto', [$portal->('a', 'iser')], [], 'iser/a//'],
        ['two ports', 'auto', $ports, [], 'iser/a1/a2/'],
        ['two ports after a fallback', 'auto', $ports, [{ portal => 'a2', transport => 'tcp' }], 'iser/a1/a2/a2'],
        ['forced iSER', 'iser', $ports, [], 'iser/a1//'],
        ['forced TCP', 'tcp', $ports, [{ portal => 'a1', transport => 'iser' }], 'tcp/a2//a1'],
        ['a node without its adapter', 'auto', [$portal->('a', 'iser tcp'), $portal->('b', 'iser tcp', [])], [], 'iser/a/a/ iser//b/'],
        ['a node on another network', 'auto', [$portal->('a', 'iser tcp'), $portal->('c', 'iser tcp')], [], 'iser/a/a/ iser//c/'],
        ['an offline node', 'auto', [$portal->('a', 'iser tcp', ['iWARP']), $portal->('b', 'iser tcp', undef)], [], 'tcp/a// tcp/b//'],
        ['a lost fabric', 'auto', [$portal->('a', 'iser tcp', [])], [{ portal => 'a', transport => 'iser' }], 'iser//a/'],
    ) {
        my ($name, $setting, $portals, $sessions, $want) = @$case;
        my @got = map {
            join '/', $_->{transport}, map { join ',', map { $_->{address} // $_->{portal} } @$_ } $_->@{qw(lacking fallback wrong)}
        } Isergate::Transport::routes({ setting => $setting, portals => $portals, reach => \%reach, sessions => $sessions, remembered => 'iser' });
        is("@got", $want, $name);
    }
};

subtest 'the stated transport' => sub {
    my $name = alloc(850);
    local $CONFIG->{'isergate-transport'} = 'iser';
    my $activate = sub { $PLUGIN->activate_volume('gw', $CONFIG, $name) };
    my @stated;
    intercept(sub ($request, $body) { push @stated, $body->{transport} // () if $request =~ /\APUT/; return }, $activate);
    is("@stated", 'iser');

    # The gateway refuses an unknown field, as older ones do with this one.
    my $rename = sub ($request, $body) { $body->{unknown} = delete $body->{transport} if $body && $body->{transport}; return };
    is(error_of(sub { intercept($rename, $activate) }), 'no error', 'an older gateway');
    free($name);
};

subtest 'silent nodes, in simulated time' => sub {
    my $seconds;
    local $CONFIG->{'isergate-api'} = join ',', ($ARGV[0]) x 3;
    no warnings qw(once redefine);
    local *Isergate::Client::now = sub () { $seconds };
    local *HTTP::Tiny::request = sub ($http, @) { $seconds += $http->timeout; return { status => 599, content => 'timeout' } };
    for my $case ([status => 6], [deactivate_volume => 11]) {
        ($seconds, my ($method, $limit)) = (0, @$case);
        like(error_of(sub { $PLUGIN->$method('gw', $CONFIG, 'vm-1-a') }), qr/timeout/);
        cmp_ok($seconds, '<', $limit, $method);
    }
};

sub listed ($storeid, $scfg) { return [map { $_->{volid} } $PLUGIN->list_images($storeid, $scfg)->@*] }
sub disown ($name) { return api(PATCH => "/volumes/pve-$name/labels", { remove => ['pve.cluster'] }) }

subtest 'two storages with one prefix' => sub {
    my ($storages, $name) = (PVE::Storage::config()->{ids}, alloc(600));
    my $add = sub (%config) { error_of(sub { $PLUGIN->on_add_hook('safe', { %$CONFIG, %config }, password => $ARGV[2]) }) };
    my $respelled = $ARGV[0] =~ s/:(\d+)\z/:0$1/r;
    like($add->(%$_), qr/storage gw already uses the prefix/) for {}, { disable => 1 }, { 'isergate-api' => $respelled };
    is($add->('isergate-prefix' => 'pve-b-'), 'no error', 'a longer prefix can share the token');

    local $storages->{safe} = my $safe = { %$CONFIG, 'isergate-api' => "$respelled, $ARGV[0]/" };
    my $path = $PLUGIN->path($CONFIG, $name, 'gw');
    is(scalar $PLUGIN->path($safe, $name, 'safe'), $path, 'an existing alias has the same path');
    my $old_link = $path =~ s{/gw/}{/safe/}r;
    Isergate::Host::set_link($old_link, Isergate::Host::checked('NAA', volume($name)->{naa}, qr/\w+/));
    $PLUGIN->volume_resize($safe, 'safe', $name, 2 * $MIB);
    ok(-l $path, 'a disk that was active before the upgrade is resized on the host');
    $PLUGIN->deactivate_volume('safe', $safe, $name);
    ok(!-l $path && !-l $old_link, 'deactivation removes both links');

    $safe->{'isergate-api'} = $respelled;
    isnt(scalar $PLUGIN->path($safe, $name, 'safe'), $path, 'other addresses may be those of another gateway');
    is_deeply(listed('safe', $safe), [], 'the label then hides the disk');
    like(error_of(sub { $PLUGIN->free_image('safe', $safe, $name) }), qr/belongs to storage gw/);
    delete local $storages->{gw};
    is_deeply(listed('safe', $safe), ["safe:$name"], 'a storage that replaces another gets its disks');
    free($name);
};

subtest 'two clusters with one prefix' => sub {
    my ($name, $old) = (alloc(700), alloc(700));
    my $labels = volume($name)->{labels};
    $PLUGIN->volume_snapshot($CONFIG, 'gw', $name, 's');
    $PLUGIN->clone_image($CONFIG, 'gw', $name, 700, 's');
    api(POST => '/volumes', { name => 'pve-incomplete-0123456789ab', size_bytes => 0 + $MIB, labels => $labels });
    attach_there($name);

    $PLUGIN->activate_volume('gw', $CONFIG, $old);
    disown($old);
    unlink "$Isergate::Host::ROOT/run/isergate-proxmox.gw.adopted";
    $PLUGIN->status('gw', $CONFIG);
    is_deeply(volume($old)->{labels}, $labels, 'a disk that was active before the upgrade is adopted');
    $PLUGIN->deactivate_volume('gw', $CONFIG, $old);

    my ($pve, $before) = ("$Isergate::Host::ROOT/etc/pve", names());
    Isergate::Host::write_file("$pve/pve-root-ca.pem", 'another authority');
    is(scalar listed('gw', $CONFIG)->@*, 3, 'the ID outlives the certificate authority');
    unlink "$pve/isergate-cluster-id";
    is_deeply(listed('gw', $CONFIG), [], 'another cluster lists none of the disks');
    for my $case (
        (map { [$_, 'gw', $CONFIG, $name] } qw(free_image create_base)),
        (map { [$_, $CONFIG, 'gw', $name, 's'] } qw(volume_snapshot volume_snapshot_delete volume_rollback_is_possible volume_snapshot_rollback)),
        [rename_volume => $CONFIG, 'gw', $name, 701],
        [volume_resize => $CONFIG, 'gw', $name, 2 * $MIB],
    ) {
        my ($method, @args) = @$case;
        like(error_of(sub { $PLUGIN->$method(@args) }), qr/belongs to Proxmox cluster $labels->{'pve.cluster'}/, $method);
    }
    is(alloc(700), 'vm-700-disk-3');
    free('vm-700-disk-3');
    is_deeply([names(), hosts(), snapshots($name)], [$before, [$THERE], ['s']], 'the first cluster has lost nothing');

    my @warnings;
    local $SIG{__WARN__} = sub ($text) { push @warnings, $text };
    $PLUGIN->on_add_hook('gw', $CONFIG, password => $ARGV[2]);
    $PLUGIN->activate_volume('gw', $CONFIG, $name);
    like("@warnings", qr/are hidden.*belongs to/s);
    is_deeply([hosts(), volume($name)->{labels}], [[$HERE, $THERE], $labels], 'a rebuilt cluster can start the guest');

    disown($old);
    is_deeply(listed('gw', $CONFIG), ["gw:$old"], 'a disk without an owner is listed');
    $PLUGIN->activate_volume('gw', $CONFIG, $old);
    is(volume($old)->{labels}{'pve.cluster'}, Isergate::Host::read_file("$pve/isergate-cluster-id"), 'activation adopts it');
    free($old);
    Isergate::Host::write_file("$pve/isergate-cluster-id", "$labels->{'pve.cluster'}\n");
    free(alloc(700), $name, 'vm-700-disk-2');
    is_deeply(names(), [], 'the old ID takes over all disks');
};

subtest 'unreachable nodes' => sub {
    my $silent = IO::Socket::INET->new(LocalAddr => '127.0.0.1', Listen => 1) or die $@;
    my $closed = IO::Socket::INET->new(LocalAddr => '127.0.0.1', Proto => 'tcp') or die $@;
    my ($hanging, $down) = map { 'https://127.0.0.1:' . $_->sockport } $silent, $closed;
    my $status = sub (%config) { ($PLUGIN->status('gw', { %$CONFIG, %config }))[3] };
    is($status->('isergate-api' => "$down, $ARGV[0]"), 1, 'failover');
    like(error_of(sub { $status->('isergate-api' => $down) }), qr/\Q$down\E.*refused/);
    like(error_of(sub { $status->('isergate-api' => 'http://127.0.0.1') }), qr/use https/);
    like(error_of(sub { $status->('isergate-ca' => undef) }), qr/certificate verify|CA bundle/, 'the certificate is checked');

    local $SIG{ALRM} = sub (@) { die "lock timeout\n" };
    alarm 1;
    is(error_of(sub { alloc(400, undef, 1024, 'isergate-api' => "$hanging,$ARGV[0]") }), "lock timeout\n", 'Proxmox can abort a call');
    is_deeply(names(), []);
};

# Each call is killed after its first step, then after its second, and so on, and is then repeated
# twice. The state is that of $disk, which has the snapshot "s" and is attached to another host.
my $disk = 'vm-500-disk-0';
my $call = sub ($method, @args) { sub { $PLUGIN->$method(@args) } };
my @interrupted = (
    { call => $call->(alloc_image => 'gw', $CONFIG, 501, 'raw', 'vm-501-disk-0', 1024), names => [$disk, 'vm-501-disk-0'] },
    { call => $call->(alloc_image => 'gw', $CONFIG, 501, 'raw', undef, 1024), names => [$disk, 'vm-501-disk-0'], picks_name => 1 },
    { call => $call->(clone_image => $CONFIG, 'gw', $disk, 501, 's'), names => [$disk, 'vm-501-disk-0'], picks_name => 1 },
    { call => $call->(create_base => 'gw', $CONFIG, $disk), names => ['base-500-disk-0'], snapshots => ['s', 'pve:base'] },
    { call => $call->(rename_volume => $CONFIG, 'gw', $disk, 501, undef), names => ['vm-501-disk-0'] },
    { call => $call->(volume_resize => $CONFIG, 'gw', $disk, 2 * $MIB, 1), size => 2 * $MIB },
    { call => $call->(volume_snapshot => $CONFIG, 'gw', $disk, 't'), snapshots => ['s', 't'] },
    { call => $call->(volume_snapshot_delete => $CONFIG, 'gw', $disk, 's'), snapshots => [], hosts => [$THERE] },
    { call => $call->(volume_snapshot_rollback => $CONFIG, 'gw', $disk, 's'), hosts => [$THERE] },
    { call => $call->(activate_volume => 'gw', $CONFIG, $disk), hosts => [$HERE, $THERE, $THERE] },
    { call => $call->(deactivate_volume => 'gw', $CONFIG, $disk), active => 1 },
    { call => $call->(free_image => 'gw', $CONFIG, $disk), active => 1, names => [], hosts => [] },
);
$CONFIG->{'isergate-purge-after'} = 0;
while (my ($index, $case) = each @interrupted) {
    for (my ($steps, $killed) = (1, 1); $killed; $steps++) {
        alloc(500);
        api(POST => "/volumes/pve-$disk/snapshots", { name => 's' });
        attach_there($_) for $disk, "$disk\@s";
        $PLUGIN->activate_volume('gw', $CONFIG, $disk) if $case->{active};

        $killed = killed_after($steps, $case->{call});

        # A call that picks a name is done once its disk is listed: a further call means a further disk.
        for (1, 2) {
            next if $case->{picks_name} && $PLUGIN->list_images('gw', $CONFIG, 501)->@*;
            my $error = error_of($case->{call});
            fail("case $index, step $steps: $error") if $error !~ /^no error|already exists|does not exist/;
        }
        my $names = names();
        my %got = (names => $names, hosts => hosts());
        my %want = (names => $case->{names} // [$disk], hosts => $case->{hosts} // [$THERE, $THERE]);
        if (@$names) {
            @got{qw(size snapshots)} = (volume($names->[0])->{size_bytes}, snapshots($names->[0]));
            @want{qw(size snapshots)} = ($case->{size} // $MIB, $case->{snapshots} // ['s']);
        }
        is_deeply(\%got, \%want, "case $index, killed after step $steps") or diag explain \%got;
        free(@$names);
    }
}
is_deeply([names(), hosts(), [glob "$Isergate::Host::ROOT/dev/isergate/gw/*"]], [[], [], []], 'nothing is left');

done_testing();
