<?xml version="1.0" encoding="UTF-8" ?>
<!-- A carrier that answers at once, follows a re-INVITE to a new address, and waits for the BYE. -->
<scenario name="carrier">
  <recv request="INVITE"/>
  <send retrans="500"><![CDATA[

      SIP/2.0 200 OK
      [last_Via:]
      [last_From:]
      [last_To:];tag=b[call_number]
      [last_Call-ID:]
      [last_CSeq:]
      Contact: <sip:carrier@[local_ip]:[local_port]>
      Content-Type: application/sdp
      Content-Length: [len]

      v=0
      o=carrier 1 1 IN IP4 [local_ip]
      s=-
      c=IN IP4 [local_ip]
      t=0 0
      m=audio [media_port] RTP/AVP 0
      a=rtpmap:0 PCMU/8000

  ]]></send>

  <label id="hold"/>
  <recv request="ACK" optional="true" next="hold"/>
  <recv request="OPTIONS" optional="true" next="options">
    <action>
      <ereg search_in="hdr" header="Via:" regexp="UDP ([0-9.]+)" check_it="true" assign_to="via,node"/>
      <setdest host="[$node]" port="5060" protocol="udp"/>
    </action>
  </recv>
  <recv request="BYE" optional="true" next="bye">
    <action>
      <ereg search_in="hdr" header="Via:" regexp="UDP ([0-9.]+)" check_it="true" assign_to="via,node"/>
      <setdest host="[$node]" port="5060" protocol="udp"/>
    </action>
  </recv>
  <recv request="INVITE">
    <action>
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
      Contact: <sip:carrier@[local_ip]:[local_port]>
      Content-Type: application/sdp
      Content-Length: [len]

      v=0
      o=carrier 1 1 IN IP4 [local_ip]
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

  <label id="bye"/>
  <send><![CDATA[

      SIP/2.0 200 OK
      [last_Via:]
      [last_From:]
      [last_To:]
      [last_Call-ID:]
      [last_CSeq:]
      Content-Length: 0

  ]]></send>
  <Reference variables="via"/>
</scenario>
