SIP/2.0 503 
v: SIP/2.0/UDP 192.0.2.1;branch=z9hG4bKx;received=192.0.2.9;rport=5062
From: "\"q\", <x>;tag=no" <sip:a@a;x=y?z=w>;tag=1
To: sip:b@b;tag=2
Call-ID: c1
CSeq: 4294967295 INVITE
Retry-After: 18000 (I am é busy);duration=3600
Content-Length: 0

