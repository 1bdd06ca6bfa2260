<?xml version="1.0" encoding="UTF-8" ?>
<!-- A caller that fails over to a second node, follows a re-INVITE to a new address, and hangs up once it has received
     nothing for the time given by recv_timeout. A BYE from the switch, or a BYE of its own without a 200, counts as a
     failed call. -->
<scenario name="caller">
  <nop><action><setdest host="[field0]" port="5060" protocol="udp"/></action></nop>
  <send retrans="500"><![CDATA[

      INVITE sip:[service]@sip.example.com SIP/2.0
      Via: SIP/2.0/UDP [local_ip]:[local_port];branch=[branch]
      Max-Forwards: 70
      From: <sip:4969555000@[local_ip]>;tag=a[call_number]
      To: <sip:[service]@sip.example.com>
      Call-ID: [call_id]
      CSeq: 1 INVITE
      Contact: <sip:caller@[local_ip]:[local_port]>
      Content-Type: application/sdp
      Content-Length: [len]

      v=0
      o=caller 1 1 IN IP4 [local_ip]
      s=-
      c=IN IP4 [local_ip]
      t=0 0
      m=audio [media_port] RTP/AVP 0
      a=rtpmap:0 PCMU/8000

  ]]></send>
  <label id="trying"/>
  <recv response="100" optional="true" timeout="3000" ontimeout="failover"/>
  <recv response="200" timeout="32000">
    <action>
      <ereg search_in="hdr" header="Contact:" regexp="sip:[^>]+" check_it="true" assign_to="target"/>
      <ereg search_in="hdr" header="To:" regexp=".*" assign_to="to"/>
    </action>
  </recv>
  <label id="ack"/>
  <send><![CDATA[

      ACK [$target] SIP/2.0
      Via: SIP/2.0/UDP [local_ip]:[local_port];branch=[branch]
      Max-Forwards: 70
      From: <sip:4969555000@[local_ip]>;tag=a[call_number]
      To:[$to]
      Call-ID: [call_id]
      CSeq: 1 ACK
      Content-Length: 0

  ]]></send>

  <label id="hold"/>
  <recv response="200" optional="true" next="ack" ontimeout="bye"/>
  <recv request="ACK" optional="true" next="hold" ontimeout="bye"/>
  <!-- The tests end a call early with an INFO. -->
  <recv request="INFO" optional="true" next="bye" ontimeout="bye"/>
  <recv request="OPTIONS" optional="true" next="options" ontimeout="bye">
    <action>
      <ereg search_in="hdr" header="Via:" regexp="UDP ([0-9.]+)" check_it="true" assign_to="via,node"/>
      <setdest host="[$node]" port="5060" protocol="udp"/>
    </action>
  </recv>
  <recv request="INVITE" ontimeout="bye">
    <action>
      <ereg search_in="hdr" header="Contact:" regexp="sip:[^>]+" check_it="true" assign_to="target"/>
      <ereg search_in="hdr" header="Via:" regexp="UDP ([0-9.]+)" check_it="true" assign_to="via,node"/>
      <setdest host="[$node]" port="5060" protocol="udp"/>
    </action>
  </recv>
  <send next="hold"><![CDATA[

      SIP/2.0 200 OK
      [last_Via:]
      [last_From:]
      [last_To:]
      [last_Call-ID:]
      [last_CSeq:]
      Contact: <sip:caller@[local_ip]:[local_port]>
      Content-Type: application/sdp
      Content-Length: [len]

      v=0
      o=caller 1 1 IN IP4 [local_ip]
      s=-
      c=IN IP4 [local_ip]
      t=0 0
      m=audio [media_port] RTP/AVP 0
      a=rtpmap:0 PCMU/8000

  ]]></send>

  <label id="options"/>
  <send next="hold"><![CDATA[

      SIP/2.0 200 OK
      [last_Via:]
      [last_From:]
      [last_To:]
      [last_Call-ID:]
      [last_CSeq:]
      Content-Length: 0

  ]]></send>

  <!-- The next retransmission of the INVITE goes to the second node. -->
  <label id="failover"/>
  <nop next="trying"><action><setdest host="[field1]" port="5060" protocol="udp"/></action></nop>

  <label id="bye"/>
  <send retrans="500"><![CDATA[

      BYE [$target] SIP/2.0
      Via: SIP/2.0/UDP [local_ip]:[local_port];branch=[branch]
      Max-Forwards: 70
      From: <sip:4969555000@[local_ip]>;tag=a[call_number]
      To:[$to]
      Call-ID: [call_id]
      CSeq: 2 BYE
      Content-Length: 0

  ]]></send>
  <recv response="200"/>
  <Reference variables="via"/>
</scenario>
