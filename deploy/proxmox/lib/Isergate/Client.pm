package Isergate::Client;

# A client of the gateway's API for one plugin call. It fails over between nodes, and retries
# temporary errors until its deadline.

use v5.36;

use HTTP::Tiny;
use JSON;
use List::Util qw(max min);
use Time::HiRes qw(clock_gettime sleep CLOCK_MONOTONIC);

# A node without quorum takes up to 4 s to answer a read.
my $READ_SECONDS = 6;

# The URL that answered last, by the list that it is in.
my %preferred;

sub now () { return clock_gettime(CLOCK_MONOTONIC) }

# Takes urls (separated by commas), token, ca (a file; optional) and seconds. With 0 seconds, each
# node is tried once. With round_seconds, the nodes share that much time for each try of a request.
sub new ($class, %self) {
    my @nodes = map {
        m{\A\s*(https://(?:[\w.-]+|\[[[:xdigit:]:.]+\])(?::\d+)?)/?\s*\z}a
            ? $1
            : die "isergate: invalid API address '$_': use https://HOST:PORT\n"
    } split /,/, $self{urls};
    die "isergate: no API address: set isergate-api\n" if !@nodes;
    my $http = HTTP::Tiny->new(
        agent => 'isergate-proxmox',
        verify_SSL => 1,
        SSL_options => { $self{ca} ? (SSL_ca_file => $self{ca}) : () },
        max_redirect => 0,
        map { $_ => undef } qw(proxy http_proxy https_proxy),
    );
    return bless { %self, nodes => \@nodes, http => $http, deadline => now() + $self{seconds} }, $class;
}

# Returns the decoded reply, or dies.
sub call ($self, $method, $path, $body = undef) {
    my ($reply, $error) = $self->request($method, $path, $body);
    die "isergate: $error->{message}\n" if $error;
    return $reply;
}

# Like call, but returns undef if the volume or snapshot does not exist.
sub if_exists ($self, $method, $path, $body = undef) {
    my ($reply, $error) = $self->request($method, $path, $body);
    die "isergate: $error->{message}\n" if $error && $error->{reason} !~ /\A(?:volume|snapshot)_not_found\z/;
    return $reply;
}

sub request ($self, $method, $path, $body) {
    $path .= '?idempotent=true' if $method ne 'GET';
    for (my $pause = 0.1;; $pause = min(2 * $pause, 2)) {
        my $first = $preferred{ $self->{urls} } // '';
        my ($began, @failures, $temporary) = now();
        for my $node (sort { ($b eq $first) <=> ($a eq $first) } $self->{nodes}->@*) {
            $self->{http}->timeout($self->timeout($method, now() - $began, $self->{nodes}->@* - @failures));
            my ($reply, $error) = $self->attempt($node, $method, $path, $body);
            my $reason = $error ? $error->{reason} : '';
            my $retry = $error && ($error->{code} eq 'unavailable' || $reason eq 'in_progress');

            # A node that has had no quorum since it started denies valid tokens.
            if (!$retry && $reason ne 'denied' && $reason ne 'untrusted') {
                $preferred{ $self->{urls} } = $node;
                return ($reply, $error);
            }
            $temporary ||= $retry;
            push @failures, "$node: $error->{message}";
        }
        if (!$temporary || now() + $pause > $self->{deadline}) {
            return (undef, { reason => 'unavailable', message => join '; ', @failures });
        }
        sleep $pause;
    }
    return;
}

sub timeout ($self, $method, $elapsed, $nodes_left) {
    return max(0.5, ($self->{round_seconds} - $elapsed) / $nodes_left) if $self->{round_seconds};
    return $method eq 'GET' ? $READ_SECONDS : max(1, $self->{deadline} - now());
}

sub attempt ($self, $node, $method, $path, $body) {
    my %options = (headers => { authorization => "Bearer $self->{token}" });
    if ($body) {
        $options{headers}{'content-type'} = 'application/json';
        $options{content} = encode_json($body);
    }

    # Proxmox ends a task by dying in a signal handler. HTTP::Tiny would report that as a network
    # error, and a retry would outlive the storage lock.
    my $interruption;
    my @signals = grep { ref $SIG{$_} eq 'CODE' } qw(ALRM HUP INT QUIT TERM);
    local @SIG{@signals} = map {
        my $handler = $_;
        sub (@args) { eval { $handler->(@args); 1 } or die($interruption = $@) }
    } @SIG{@signals};
    my $response = $self->{http}->request($method, "$node/v1$path", \%options);
    die $interruption if $interruption;

    my $text = $response->{content} // '';
    my $failed = sub ($message, $reason = 'unavailable') {
        return (undef, { code => $reason, reason => $reason, message => $message =~ s/\s+\z//r });
    };
    if ($response->{status} == 599) {
        return $failed->($text, $text =~ /certificate verify|hostname verification|SSL_ca_file/ ? 'untrusted' : 'unavailable');
    }
    return $failed->('no quorum') if $response->{headers}{'isergate-stale'};
    return {} if $response->{success} && $text eq '';
    my $reply = $text =~ /\A\s*[[{]/ ? decode_json($text) : undef;
    return $reply if $response->{success} && $reply;
    my $error = ref $reply eq 'HASH' && $reply->{error};
    return $failed->("unexpected reply with HTTP status $response->{status}") if ref $error ne 'HASH';
    return (undef, { reason => $error->{code}, %$error });
}

1;
