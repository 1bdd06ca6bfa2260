#!/usr/bin/env python3
"""A voice agent that repeats what the caller says. It uses Pipecat's transport for Twilio's Media Streams.

Usage: echo_agent.py HOST:PORT
Install: pip install 'pipecat-ai[websocket]==1.15.0' uvicorn

If a node fails, its successor opens a new WebSocket for the same call. The agent therefore keeps its state by call SID,
and does not hang up when a WebSocket closes.
"""

import sys

import uvicorn
from fastapi import FastAPI, Response, WebSocket
from pipecat.frames.frames import InputAudioRawFrame, InputDTMFFrame, OutputAudioRawFrame
from pipecat.pipeline.pipeline import Pipeline
from pipecat.pipeline.worker import PipelineParams, PipelineWorker
from pipecat.processors.frame_processor import FrameProcessor
from pipecat.runner.utils import parse_telephony_websocket
from pipecat.serializers.twilio import TwilioFrameSerializer
from pipecat.transports.websocket.fastapi import FastAPIWebsocketParams, FastAPIWebsocketTransport
from pipecat.workers.runner import WorkerRunner

(address,) = sys.argv[1:]
app = FastAPI()
# The keys that each caller has pressed, by call SID. A real agent keeps its conversation here, and removes it when the
# status callback reports the end of the call.
keys = {}


class Echo(FrameProcessor):
    def __init__(self, call):
        super().__init__()
        self.call = call

    async def process_frame(self, frame, direction):
        await super().process_frame(frame, direction)
        if isinstance(frame, InputAudioRawFrame):
            frame = OutputAudioRawFrame(frame.audio, frame.sample_rate, frame.num_channels)
        elif isinstance(frame, InputDTMFFrame):
            keys[self.call] += frame.button.value
            print(f"call {self.call} has pressed {keys[self.call]}", flush=True)
        await self.push_frame(frame, direction)


@app.post("/")
def answer():
    twiml = f'<Response><Connect><Stream url="ws://{address}/audio"/></Connect></Response>'
    return Response(twiml, media_type="text/xml")


@app.websocket("/audio")
async def talk(websocket: WebSocket):
    await websocket.accept()
    _, start = await parse_telephony_websocket(websocket)
    call, stream = start["call_id"], start["stream_id"]
    print(f"call {call} {'resumes' if call in keys else 'begins'} on stream {stream}", flush=True)
    keys.setdefault(call, "")

    serializer = TwilioFrameSerializer(stream, call, params=TwilioFrameSerializer.InputParams(auto_hang_up=False))
    options = FastAPIWebsocketParams(audio_in_enabled=True, audio_out_enabled=True, serializer=serializer)
    transport = FastAPIWebsocketTransport(websocket, options)
    pipeline = Pipeline([transport.input(), Echo(call), transport.output()])
    worker = PipelineWorker(pipeline, params=PipelineParams(audio_in_sample_rate=8000, audio_out_sample_rate=8000))

    @transport.event_handler("on_client_disconnected")
    async def stop(*_):
        await worker.cancel()

    runner = WorkerRunner(handle_sigint=False)
    await runner.add_workers(worker)
    await runner.run()


host, port = address.rsplit(":", 1)
uvicorn.run(app, host=host, port=int(port))
