package Isergate::Stream;

# Proxmox's export format "raw+size": a disk's size in 8 little-endian bytes, and then its content.

use v5.36;

use Exporter qw(import);
use Fcntl qw(O_RDONLY O_WRONLY SEEK_END SEEK_SET);
use IO::Handle;
use List::Util qw(min);

our @EXPORT_OK = qw(read_size receive_disk send_disk);

my $CHUNK = 64 << 10;
my $PROGRESS_SECONDS = 30;

# Returns fewer bytes only at the end of the file.
sub read_bytes ($handle, $length) {
    my $data = '';
    while (length $data < $length) {
        my $count = sysread $handle, $data, $length - length $data, length $data;
        die "isergate: cannot read the disk's data: $!\n" if !defined $count && !$!{EINTR};
        last if defined $count && !$count;
    }
    return $data;
}

sub write_bytes ($handle, $data) {
    while (length $data) {
        my $count = syswrite $handle, $data;
        die "isergate: cannot write the disk's data: $!\n" if !defined $count && !$!{EINTR};
        substr $data, 0, $count // 0, '';
    }
    return;
}

# Reads exactly $size bytes, and passes each chunk and its offset to $consume.
sub each_chunk ($handle, $size, $consume) {
    my $reported = time;
    for (my $offset = 0; $offset < $size; $offset += $CHUNK) {
        my $length = min($CHUNK, $size - $offset);
        my $data = read_bytes($handle, $length);
        die 'isergate: the data ends after ' . ($offset + length $data) . " of $size bytes: repeat the export\n"
            if length $data < $length;
        $consume->($data, $offset);
        next if time - $reported < $PROGRESS_SECONDS;
        printf {*STDERR} "isergate: copied %d of %d MiB\n", $offset >> 20, $size >> 20;
        $reported = time;
    }
    return;
}

sub send_disk ($device, $stream) {
    local $SIG{PIPE} = 'IGNORE';    # so that the caller can clean up
    sysopen my $disk, $device, O_RDONLY or die "isergate: cannot open $device: $!\n";
    my $size = sysseek $disk, 0, SEEK_END;
    die "isergate: cannot seek in $device: $!\n" if !$size || !sysseek $disk, 0, SEEK_SET;
    write_bytes($stream, pack 'Q<', $size);
    each_chunk($disk, $size, sub ($data, $offset) { write_bytes($stream, $data) });
    close $disk;
    return;
}

sub read_size ($stream) {
    my $size = unpack 'Q<', read_bytes($stream, 8);
    die "isergate: the stream does not begin with a size: export it in the format raw+size\n" if !$size || $size >> 60;
    return $size;
}

# Copies the rest of a stream to a new disk. It skips zeros, so that the disk stays thin.
sub receive_disk ($stream, $size, $device) {
    sysopen my $disk, $device, O_WRONLY or die "isergate: cannot open $device: $!\n";
    my $zeros = "\0" x $CHUNK;
    my $store = sub ($data, $offset) {
        return if $data eq $zeros;
        sysseek $disk, $offset, SEEK_SET or die "isergate: cannot seek in $device: $!\n";
        write_bytes($disk, $data);
    };
    each_chunk($stream, $size, $store);
    die "isergate: the stream is longer than its size of $size bytes: repeat the export\n" if length read_bytes($stream, 1);
    die "isergate: cannot flush $device: $!\n" if !$disk->sync || !close $disk;
    return;
}

1;
