"""An edge node and a host of pysparkplug. Usage: plant.py SCENARIO HOST PORT"""

import json
import queue
import sys

import pysparkplug as spb
from google.protobuf import json_format
from paho.mqtt import publish, subscribe
from pysparkplug import DataType, _protobuf

SCENARIO, HOST, PORT = sys.argv[1], sys.argv[2], int(sys.argv[3])
AT = 1_700_000_000_000
TIMEOUT = 20
QOS = spb.QoS.AT_MOST_ONCE
# The name, the datatype, and the values in the birth and in the data.
METRICS = [
    ("Speed", DataType.INT16, 0, -5),
    ("Heat", DataType.FLOAT, 0.0, 21.1),
    ("Count", DataType.UINT64, 0, 2**64 - 1),
    ("Doors", DataType.BOOLEAN_ARRAY, (), (True, False, False)),
    ("Levels", DataType.DOUBLE_ARRAY, (), (-1.5, float("nan"))),
    ("x'); --", DataType.STRING, "", None),
]


def start_host():
    """Returns the queue of its messages. Its own STATE shows that it has subscribed."""
    host, messages = spb.Client(client_id="host"), queue.Queue()
    host.subscribe(spb.Topic(group_id="#"), QOS, lambda _, message: messages.put(message))
    state = spb.Message(spb.Topic.from_str("spBv1.0/STATE/host"), spb.State(AT, True), QOS, False)
    host.connect(HOST, port=PORT, callback=lambda client: client.publish(state))
    assert messages.get(timeout=TIMEOUT).payload.online
    return messages


def report():
    """A device is born, and then sends only aliases, without datatypes. Returns its birth as the host saw it."""
    messages, client = start_host(), spb.Client(client_id="edge")
    edge = spb.EdgeNode("plant", "edge", [], client)
    born = [spb.Metric(AT, name, kind, value=value, alias=alias) for alias, (name, kind, value, _) in enumerate(METRICS)]
    edge.register(spb.Device("pump", born))
    edge.connect(HOST, port=PORT)
    births = [messages.get(timeout=TIMEOUT) for _ in range(2)]
    data = tuple(spb.Metric(AT, None, kind, value=value, alias=alias) for alias, (_, kind, _, value) in enumerate(METRICS))
    client.publish(spb.Message(spb.Topic.from_str("spBv1.0/plant/DDATA/edge/pump"), spb.DData(AT, 2, data), QOS, False))
    speed = messages.get(timeout=TIMEOUT).payload.metrics[0]
    assert (speed.name, speed.value) == ("Speed", -5), speed
    edge.disconnect()
    return births[1]


def retained(topic):
    message = subscribe.simple(topic, hostname=HOST, port=PORT)
    assert message.retain
    return message.payload


def certificate():
    birth = report()
    assert spb.DBirth.decode(retained(f"$sparkplug/certificates/{birth.topic}")) == birth.payload


def fields():
    """Rules decode and encode every field as the library's own protobuf schema does."""
    scalars = {"int": 1, "long": 2**63, "float": 0.5, "double": 0.1, "boolean": True, "string": "s", "extension": {}}
    values = [{f"{kind}_value": value} for kind, value in scalars.items()]
    inner = {"keys": ["k"], "values": [{"type": 3, "is_null": True}]}
    nested = [{"propertyset_value": inner}, {"propertysets_value": {"propertyset": [inner]}}]
    metadata = {key: key for key in ["content_type", "file_name", "file_type", "md5", "description"]}
    template = {"version": "1", "template_ref": "t", "is_definition": False, "metrics": values}
    metrics = [
        {"name": "n", "alias": 1, "timestamp": 2, "datatype": 17, "is_historical": True, "bytes_value": "/w=="},
        {"is_transient": True, "metadata": {**metadata, "is_multi_part": True, "size": 1, "seq": 2}},
        {"is_null": True, "properties": {"keys": list("abcdefghi"), "values": values + nested}},
        {"dataset_value": {"num_of_columns": 7, "columns": list(scalars), "types": [3] * 7, "rows": [{"elements": values}]}},
        {"template_value": {**template, "parameters": [{"name": "p", "type": 3, **value} for value in values]}},
    ]
    document = {"timestamp": AT, "seq": 1, "uuid": "u", "body": "AA==", "metrics": metrics}
    payload = json_format.ParseDict(document, _protobuf.Payload()).SerializeToString()
    publish.single("in", payload, qos=1, hostname=HOST, port=PORT)
    assert json.loads(retained("decoded")) == document
    assert retained("encoded") == payload


{"report": report, "certificate": certificate, "fields": fields}[SCENARIO]()
