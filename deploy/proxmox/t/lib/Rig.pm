package Rig;

# What the tests share. TestProxmoxPlugin and TestLinuxProxmox start them, with the gateway's API
# addresses, CA file and token as arguments. The token has the prefix "pve-" and a quota of 1 GiB.

use v5.36;

use Exporter qw(import);
use File::Temp qw(tempfile);
use POSIX qw(SIGKILL _exit);

use PVE::Storage::Custom::IsergatePlugin;

our @EXPORT_OK = qw($PLUGIN $CONFIG add_storage api error_of export_disk import_disk killed_after);

our $PLUGIN = 'PVE::Storage::Custom::IsergatePlugin';
our $CONFIG;

# Adds the storage "gw", and returns the remaining arguments.
sub add_storage ($urls, $ca, $token, @rest) {
    $CONFIG = { type => 'isergate', 'isergate-api' => $urls, 'isergate-ca' => $ca, 'isergate-prefix' => 'pve-' };
    $PLUGIN->on_add_hook('gw', $CONFIG, password => $token);
    PVE::Storage::config()->{ids}{gw} = $CONFIG;
    return @rest;
}

sub api (@request) {
    state $client = PVE::Storage::Custom::IsergatePlugin::client('gw', $CONFIG, 3600);
    return $client->call(@request);
}

sub error_of ($code) { return eval { $code->(); 1 } ? 'no error' : $@ }

# Returns the stream of a disk.
sub export_disk ($name, $snapshot = undef) {
    my $file = tempfile();
    $PLUGIN->volume_export($CONFIG, 'gw', $file, $name, 'raw+size', $snapshot, undef, 0);
    sysseek $file, 0, 0;
    sysread $file, my ($stream), -s $file;
    return $stream;
}

sub import_disk ($name, $stream, $may_rename = 0) {
    my $file = tempfile();
    syswrite $file, $stream;
    sysseek $file, 0, 0;
    return $PLUGIN->volume_import($CONFIG, 'gw', $file, $name, 'raw+size', undef, undef, 0, $may_rename);
}

# Runs code in a process that is killed after that many steps: requests, commands and file writes.
# One that only repeats for a further path does not count. Returns false if the code needs fewer.
sub killed_after ($steps, $code) {
    my $pid = fork // die "fork: $!";
    if (!$pid) {
        my %seen;
        for my $glob (\*HTTP::Tiny::request, \*Isergate::Host::run, \*Isergate::Host::write_file) {
            my $step = *{$glob}{CODE};
            no warnings 'redefine';
            *$glob = sub (@args) {
                my @result = $step->(@args);
                my $is_new = ref $args[0] || !$seen{ "@args" =~ s/\d+//gr }++;
                kill SIGKILL, $$ if $is_new && !--$steps;
                return wantarray ? @result : $result[0];
            };
        }
        eval { $code->(); 1 } or warn $@ and _exit(1);
        _exit(0);
    }
    waitpid $pid, 0;
    die "the call failed with status $?" if $? && $? != SIGKILL;
    return $? == SIGKILL;
}

1;
