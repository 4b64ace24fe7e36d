from flask import Flask
from work import work

app = Flask(__name__)
app.get("/")(work)
