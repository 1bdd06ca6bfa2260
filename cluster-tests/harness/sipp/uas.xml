<?xml version="1.0" encoding="UTF-8" ?>
<!-- A callee that copies Record-Route into its responses, and waits for the caller to hang up. -->
<scenario name="uas">
  <recv request="INVITE" rrs="true"/>
  <send><![CDATA[

      SIP/2.0 180 Ringing
      [last_Via:]
      [last_From:]
      [last_To:];tag=[pid]b[call_number]
      [last_Call-ID:]
      [last_CSeq:]
      Contact: <sip:callee@[local_ip]:[local_port];transport=[transport]>
      [last_Record-Route:]
      Content-Length: 0

    ]]></send>
  <send retrans="500"><![CDATA[

      SIP/2.0 200 OK
      [last_Via:]
      [last_From:]
      [last_To:];tag=[pid]b[call_number]
      [last_Call-ID:]
      [last_CSeq:]
      Contact: <sip:callee@[local_ip]:[local_port];transport=[transport]>
      [last_Record-Route:]
      Content-Type: application/sdp
      Content-Length: [len]

      v=0
      o=callee 53655765 2353687637 IN IP[local_ip_type] [local_ip]
      s=-
      c=IN IP[media_ip_type] [media_ip]
      t=0 0
      m=audio [media_port] RTP/AVP 0
      a=rtpmap:0 PCMU/8000

    ]]></send>
  <!-- Absorb a retransmitted INVITE (RFC 6026). Otherwise SIPp aborts the call once it has sent its second response. -->
  <recv request="INVITE" optional="true"/>
  <!-- The BYE may arrive before the ACK. -->
  <recv request="BYE" optional="true" next="hung_up"/>
  <recv request="ACK"/>
  <recv request="BYE"/>
  <label id="bye"/>
  <send next="over"><![CDATA[

      SIP/2.0 200 OK
      [last_Via:]
      [last_From:]
      [last_To:]
      [last_Call-ID:]
      [last_CSeq:]
      Content-Length: 0

    ]]></send>
  <label id="hung_up"/>
  <send><![CDATA[

      SIP/2.0 200 OK
      [last_Via:]
      [last_From:]
      [last_To:]
      [last_Call-ID:]
      [last_CSeq:]
      Content-Length: 0

    ]]></send>
  <recv request="ACK" timeout="4000" ontimeout="over"/>
  <label id="over"/>
  <!-- A new owner may retransmit the ACK and the BYE. During a pause, SIPp would treat that ACK as an error. -->
  <recv request="ACK" optional="true" next="over" timeout="4000" ontimeout="forgotten"/>
  <recv request="BYE" next="bye" timeout="4000" ontimeout="forgotten"/>
  <label id="forgotten"/>
  <nop/>
</scenario>
