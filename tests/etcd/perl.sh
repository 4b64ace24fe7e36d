#!/usr/bin/env bash
# Reads ranges as Perl's Net::Etcd does, which Debian lacks: with AnyEvent::HTTP, taking the first piece of the body.
source "$(dirname "$0")/lib/common.sh"

cached perl from_debian libanyevent-perl libanyevent-http-perl libcommon-sense-perl
start_cluster "$store" 1
PERL5LIB=$(find "$cache/perl/usr" -type d \( -name perl5 -o -path '*/perl5/5.*' -prune \) | paste -sd :) \
    perl - "http://${address[node1]}/v3/kv" <<'END'
use strict;
use AnyEvent::HTTP;
use MIME::Base64;

sub call {
    my ($path, $body) = @_;
    my ($end, $first) = (AnyEvent->condvar);
    http_post "$ARGV[0]/$path", $body, proxy => undef, on_body => sub { $first //= $_[0]; 1 }, sub { $end->send };
    $end->recv;
    return $first;
}

for my $size (10, 5000, 400000) {
    my $value = encode_base64("v" x $size, "");
    call("put", qq({"key":"aw==","value":"$value"}));
    index(call("range", '{"key":"aw=="}'), qq("$value")) > 0 or die "FAILED  the first piece lacks a value of $size bytes\n";
}
print "ok      each range is one piece\n";
END
