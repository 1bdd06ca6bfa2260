OPTIONS sip:a@b SIP/2.0
Via : SIP / 2.0 / UDP [2001:db8::1]:5060 ; branch=z9hG4bKx,SIP/2.0/TCP c;branch=z9hG4bKy
f: <sip:a@a>;tag=1
t:
 <sip:b@b>
i: c1
CSeq: 1 OPTIONS
l: 0

